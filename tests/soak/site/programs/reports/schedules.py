"""A long job that ignores `run.stopping`, and logs its start and end to a shared file."""

import json
import os
import time
from pathlib import Path

from tenure.django import store

JOB = json.loads(os.environ["JOB"])


def note(event, run):
    facts = {"event": event, "due": run.due.timestamp(), "attempt": run.attempt, "pid": os.getpid()}
    with Path(JOB["diary"]).open("a") as file:
        file.write(json.dumps(facts | {"is_lost": run.lost.is_set()}) + "\n")


@store.every(JOB["every_s"], name="report", ttl=JOB["ttl_s"])
def report(run):
    note("begin", run)
    time.sleep(JOB["seconds"])
    store.increment("reports")
    note("end", run)
