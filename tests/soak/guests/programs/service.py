"""The workers' WSGI app. Reads the member's arguments from `machine.json`."""

import contextlib
import dataclasses
import faulthandler
import json
import os
import random
import signal
import threading
import time
import traceback
from datetime import timedelta
from pathlib import Path

import tenure

FOLDER = Path(__file__).parent
GIVEN = json.loads((FOLDER / "machine.json").read_text())
CALL_S = 2.0
HUNG_S = GIVEN.pop("hung_s")
LOOK_S = 0.01  # flag polling interval, which adds to the measured delay


@dataclasses.dataclass
class Flags:
    serial: int = 0
    size: int = 1


class Alarm(BaseException):
    """Bypasses `except Exception`, like KeyboardInterrupt."""


store = tenure.open(FOLDER / "data", shared=True, members=dict(GIVEN.pop("members")), **GIVEN)
flags = store.settings("flags/", Flags)
lock = store.lock("ledger", ttl=2, timeout=CALL_S)


@store.every(timedelta(seconds=1), name="tick", ttl=2)
def tick():
    note(event="run")


def note(**facts):
    with (FOLDER / "diary").open("a") as file:
        file.write(json.dumps(facts | {"pid": os.getpid(), "at": time.monotonic()}) + "\n")


def follow_flags():
    seen = None
    tenure.feed_of(flags).wait()  # the process may have started during an outage
    while True:
        if (serial := flags.serial) != seen:
            note(event="flag", serial=serial)
            seen = serial
        time.sleep(LOOK_S)


def begin():
    note(event="begin")
    threading.Thread(target=follow_flags, daemon=True).start()


def take_lock():
    with lock:
        store.increment("entries", timeout=CALL_S)


CALLS = [
    lambda: store.limit("large", 10**9, per=60, timeout=CALL_S),
    lambda: store.limit("small", 5, per=1, timeout=CALL_S),
    lambda: store.get("entries", timeout=CALL_S),
    lambda: store.json.set("last", os.getpid(), timeout=CALL_S),
    lambda: flags.size + 1,
    take_lock,
]


def ring(*_):
    raise Alarm


def work():
    """Make each call with a randomly timed SIGALRM, then again without one."""
    alarms = 0
    signal.signal(signal.SIGALRM, ring)
    for call in CALLS:
        try:
            try:
                signal.setitimer(signal.ITIMER_REAL, 10 ** random.uniform(-5, -2.5))
                with contextlib.suppress(tenure.TenureError):
                    call()
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
        except Alarm:
            alarms += 1
    try:
        for call in CALLS:
            call()
    except tenure.TenureError as error:
        return {"alarms": alarms, "refused": repr(error)}
    return {"alarms": alarms, "refused": None}


def write(name, value):
    try:
        store.json.set(f"flags/{name}", value, timeout=CALL_S)
    except tenure.TenureError:
        return {"at": None}
    return {"at": time.monotonic()}


def read():
    try:
        return {"size": flags.size}
    except (tenure.errors.Timeout, tenure.errors.InvalidArgument) as error:  # unknown, or mistyped
        return {"size": type(error).__name__}


def wsgi(environ, start_response):
    call, *arguments = json.loads(environ["HTTP_CALL"])
    faulthandler.dump_traceback_later(HUNG_S)
    try:
        answer = globals()[call](*arguments)
    except Exception:  # noqa: BLE001 - reported by the campaign
        answer = {"error": traceback.format_exc()}
    faulthandler.cancel_dump_traceback_later()
    start_response("200 OK", [])
    return [json.dumps(answer | {"pid": os.getpid()}).encode()]
