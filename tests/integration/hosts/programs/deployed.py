"""The application of `test_stop_and_reload.py`. It opens its store at import and never closes it, as the recipes do.

The file `release` holds its simulated code version. Run as a script, it starts uvicorn's reloader.
"""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

import tenure

RELEASE = Path("release").read_text()
GIVEN = json.loads(Path("store.json").read_text())
exec(GIVEN["preparation"])
members = {int(id): address for id, address in GIVEN["members"].items()}
store = tenure.open(
    "1", shared=True, cluster="test", member_id=1, members=members, config=tenure.Config(**GIVEN["config"])
)


def note(event):
    with Path("diary").open("a") as file:
        file.write(json.dumps({"event": event, "release": RELEASE, "pid": os.getpid()}) + "\n")


def export(run):
    """On request, keep running until the process starts to shut down."""
    note("run")
    if Path(f"hold-{RELEASE}").exists():
        Path(f"hold-{RELEASE}").unlink()
        with store.lock("export", ttl=GIVEN["ttl"]):
            note("begun")
            run.stopping.wait()
            note("stopping")
            time.sleep(0.3)
            store.increment("exports")
        note("finished")


def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [json.dumps(RELEASE).encode()]


async def lead():
    async with store.aio.elected("chief", ttl=GIVEN["ttl"]):
        await asyncio.Event().wait()


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        tasks.append(asyncio.create_task(lead()))
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await send({"type": "lifespan.shutdown.complete"})
    else:
        await receive()  # Hypercorn 0.19.2 logs an error if an application answers without ever suspending
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": json.dumps(RELEASE).encode()})


tasks = []
if __name__ != "__mp_main__":
    note("imported")
store.every(0.1, name="export")(export)
store.every(0.1, name=f"only in {RELEASE}")(lambda: note("run"))

if __name__ == "__main__":
    import uvicorn

    store.every(0.1, name="only in the parent")(lambda: Path("parent").touch())
    uvicorn.run("deployed:asgi", port=int(sys.argv[1]), reload=True, log_level="warning")
