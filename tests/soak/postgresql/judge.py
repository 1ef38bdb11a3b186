"""Judges the diaries of a campaign."""

from __future__ import annotations

import collections
import itertools
import json

from tenure.sim import linearizability
from tenure.sim.history import Operation


def judge(folder, counts: collections.Counter) -> list[str]:
    """Return what is wrong, and add the operations to `counts`."""
    complaints, calls, holds = [], {}, []
    for diary in folder.glob("*.diary"):
        for note in map(json.loads, diary.read_bytes().split(b"\n")[:-1]):
            if "id" in note:
                calls.setdefault(note.pop("id"), {"out": None, "ret_ns": None, "status": "unknown"}).update(note)
            elif "token" in note:
                holds.append((note["at_ns"], note["token"], note["holder"]))
            else:
                counts["flag reads under a lease"] += note["is_leased"]
    history = [
        Operation(name, **call | {"value": tuple(call["value"]) if call["op"] == "cas" else call["value"]})
        for name, call in calls.items()
    ]
    statuses = collections.Counter(one.status for one in history)
    counts |= {
        "answered": statuses["ok"],
        "refused": statuses["fail"],
        "unknown": statuses["unknown"],
        "grants": len({one[1] for one in holds}),
    }
    report = linearizability.check(history)
    if report.verdict is not linearizability.Verdict.LINEARIZABLE:
        complaints.append(report.violation.render() if report.violation else f"undecided: {report.undecided_keys}")
    for before, after in itertools.pairwise(sorted(holds)):
        if after[1] < before[1] or (after[1] == before[1] and after[2] != before[2]):
            complaints.append(f"the lock had two holders: {before} and {after}")
    for log in folder.glob("*.log"):
        text = log.read_text()
        complaints += [f"{log.name}: {text[-2000:]}" for word in ("Traceback", "has gone back") if word in text]
    return complaints
