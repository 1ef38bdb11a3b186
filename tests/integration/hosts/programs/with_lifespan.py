"""The application of `test_lifespans.py`: its jobs use a database that its lifespan opens and closes.

Started as a script, it has uvicorn import it a second time. Its arguments are the port and the number of workers.
"""

import asyncio
import importlib
import json
import os
import sys
import time
from pathlib import Path

import uvicorn

import tenure

GIVEN = json.loads(Path("store.json").read_text())
exec(GIVEN["preparation"])
LINGER_S = 0.6  # long enough for several runs of `tick`
state = {"database": "not opened"}
if __name__ == "__main__":  # replaces the two-second delay that lets a script start its server
    runner = importlib.import_module("tenure._services.schedules.runner")
    runner.is_main_process, runner.MAX_SLEEP_S = lambda: "with_lifespan" not in sys.modules, 0.1

if GIVEN["shares_store"]:
    store = importlib.import_module("common_store").store
else:
    store = tenure.open("data", shared=True)


def note(event, **facts):
    with Path("diary").open("a") as file:
        file.write(json.dumps({"event": event, "pid": os.getpid(), "module": __name__, **state, **facts}) + "\n")


def long_job(name):
    def job(run):
        note(name, attempt=run.attempt)
        while run.attempt == 1 and state["database"] == "open":
            time.sleep(0.01)
        if state["database"] != "open":
            raise ConnectionError("the database is closed")

    return job


store.every(0.1, name="tick")(lambda: note("tick"))
store.every("@yearly", name="repeated")(long_job("repeated"))
store.every("@yearly", name="once", retry=False)(long_job("once"))
store.every("@yearly", name="faulty")(lambda: 1 / 0)


async def asgi(scope, receive, send):
    if scope["type"] != "lifespan":
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"null"})
        return
    await receive()
    state["database"] = "opening"
    await asyncio.sleep(LINGER_S)
    state["database"] = "open"
    note("opened")
    await send({"type": "lifespan.startup.complete"})
    await receive()
    state["database"] = "closed"
    await asyncio.sleep(LINGER_S)
    await send({"type": "lifespan.shutdown.complete"})


if __name__ == "__main__":
    assert not runner.lifespans().is_starting()  # this early result must not be cached
    uvicorn.run("with_lifespan:asgi", port=int(sys.argv[1]), workers=int(sys.argv[2]), timeout_worker_healthcheck=60)
