"""The application run by every server. It declares and uses each feature at import time.

It reads its store settings from `store.json`, and logs events to the files `imports` and `runs`.
"""

import asyncio
import contextlib
import dataclasses
import json
import os
import queue
import threading
import time
import traceback
from datetime import timedelta
from pathlib import Path

import tenure
from tenure.errors import Timeout

FOLDER = Path(__file__).parent
GIVEN = json.loads((FOLDER / "store.json").read_text())
exec(GIVEN["preparation"])
AGE_S = 10**9  # a rate limit window that outlasts any test
WAIT_S = 10  # for settings and limits, whose default of 2 s a loaded machine can exceed


@dataclasses.dataclass
class Flags:
    colour: str = "red"
    size: int = 1


def note(diary, **facts):
    with (FOLDER / diary).open("a") as file:
        file.write(json.dumps(facts | {"pid": os.getpid(), "at": time.monotonic()}) + "\n")


store = getattr(tenure, GIVEN["call"])(*GIVEN["arguments"], **GIVEN["options"])
flags = store.settings("flags/", Flags, timeout=WAIT_S)
ledger = store.lock("ledger", ttl=GIVEN["long_ttl"])
role = store.elected("chief", ttl=GIVEN["role_ttl"], timeout=0)
news = store.watch("news/")

note("imports", colour=flags.colour)
store.limit("large", 100_000, per=AGE_S, timeout=WAIT_S)
with ledger:
    store.increment("imports")
with contextlib.suppress(Timeout), role:
    pass
store["news/import"] = b""
next(news)


@store.every(timedelta(seconds=0.25), name="tick", ttl=2)
def tick(run):
    store.increment("ticks")
    note("runs", due=run.due.timestamp(), attempt=run.attempt)


def shown_flags():
    try:
        return [flags.colour, flags.size]
    except tenure.errors.InvalidArgument:
        return [flags.colour, None]


def visit(name):
    store[f"echo/{name}"] = name.encode()
    with ledger as held:
        entry = int(store.get("ledger", b"0")) + 1
        time.sleep(0.002)  # without the lock, two visits would now get the same entry
        store["ledger"] = b"%d" % entry
        token = held.token
    return {
        "echo": store[f"echo/{name}"].decode(),
        "count": store.increment("visits"),
        "entry": entry,
        "token": token,
        "small": store.limit("small", 5, per=AGE_S, timeout=WAIT_S).allowed,
        "large": store.limit("large", 100_000, per=AGE_S, timeout=WAIT_S).allowed,
        "flags": shown_flags(),
    }


async def visit_async(name):
    await store.aio.set(f"echo/{name}", name.encode())
    async with store.aio.lock("ledger", ttl=GIVEN["long_ttl"]) as held:
        entry = int(await store.aio.get("ledger", b"0")) + 1
        await asyncio.sleep(0.002)
        await store.aio.set("ledger", b"%d" % entry)
        token = held.token
    return {
        "echo": (await store.aio.get(f"echo/{name}")).decode(),
        "count": await store.aio.increment("visits"),
        "entry": entry,
        "token": token,
        "small": (await store.aio.limit("small", 5, per=AGE_S, timeout=WAIT_S)).allowed,
        "large": (await store.aio.limit("large", 100_000, per=AGE_S, timeout=WAIT_S)).allowed,
        "flags": shown_flags(),
    }


def set_flags(colour, size):
    store.json.set_many({"flags/colour": colour, "flags/size": size})
    return {"flags": shown_flags()}


def publish(number):
    """Publish `number` and return the values newly seen by this process's watch."""
    store["news/number"] = b"%d" % number
    seen = []
    while number not in seen:
        if (change := next(news)).key == b"news/number":
            seen.append(int(change.value))
    return {"seen": seen}


def claim():
    """If the role is free, hold it on a background thread until it is lost."""
    tokens = queue.Queue()

    def lead():
        try:
            with role:
                tokens.put(role.token)
                role.lost.wait()
        except Timeout:
            tokens.put(None)

    threading.Thread(target=lead, daemon=True).start()
    return {"token": tokens.get()}


def answer(call, *arguments):
    try:
        return globals()[call](*arguments) | {"pid": os.getpid()}
    except Exception:  # noqa: BLE001 - the checker shows it
        return {"error": traceback.format_exc()}


def wsgi(environ, start_response):
    body = json.dumps(answer(*json.loads(environ["HTTP_CALL"]))).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


application = wsgi  # the name that mod_wsgi looks for


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        for stage in ("startup", "shutdown"):
            await receive()
            await send({"type": f"lifespan.{stage}.complete"})
        return
    call, *arguments = json.loads(dict(scope["headers"])[b"call"])
    if call == "visit":
        found = await visit_async(*arguments) | {"pid": os.getpid()}
    else:
        found = await asyncio.to_thread(answer, call, *arguments)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": json.dumps(found).encode()})


def job(reply, *call):
    """Entry point for job queues. Writes the result to a file."""
    (FOLDER / f"{reply}.new").write_text(json.dumps(answer(*call)))
    (FOLDER / f"{reply}.new").rename(FOLDER / reply)
