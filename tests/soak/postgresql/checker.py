"""Checks the instances' recorded histories."""

import collections
import dataclasses
import itertools
import json

from tests.soak.permits import check_permits

from tenure.sim import linearizability
from tenure.sim.history import Operation

NOTICED_NS = 30 * 10**9  # time allowed for every instance to detect a restore


def check_diaries(folder, counts: collections.Counter, restores=()) -> list[str]:
    """Return any violations, and update `counts`. Writes during `restores` were rolled back."""
    complaints, calls, holds, losses = [], {}, [], []
    for diary in folder.glob("*.diary"):
        for note in map(json.loads, diary.read_bytes().split(b"\n")[:-1]):
            if "id" in note:
                calls.setdefault(note.pop("id"), {"out": None, "ret_ns": None, "status": "unknown"}).update(note)
            elif "token" in note:
                holds.append((note["at_ns"], note["token"], note["holder"]))
            elif "lost_ns" in note:
                losses.append(note["lost_ns"])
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
    for began_ns, ended_ns in restores:
        history = without_undone_keys(history, began_ns, ended_ns)
    counts["judged"] += len(history)
    report = linearizability.check(history)
    if report.verdict is not linearizability.Verdict.LINEARIZABLE:
        complaints.append(report.violation.render() if report.violation else f"undecided: {report.undecided_keys}")
    for before, after in itertools.pairwise(sorted(holds)):
        if after[1] < before[1] or (after[1] == before[1] and after[2] != before[2]):
            complaints.append(f"the lock had two holders: {before} and {after}")
    complaints += check_permits(folder, counts, restores)
    for log in folder.glob("*.log"):
        text = log.read_text()
        complaints += [f"{log.name}: {text[-2000:]}"] * ("Traceback" in text)
    for at_ns in losses:
        if not any(began_ns < at_ns < ended_ns + NOTICED_NS for began_ns, ended_ns in restores):
            complaints.append(f"an instance has found rows lost at {at_ns}, but no restore explains that")
    return complaints


def without_undone_keys(history, began_ns, ended_ns):
    """For keys that may have been written in the interval, drop the history after `began_ns`."""
    undone = {
        one.key
        for one in history
        if one.op != "get" and one.call_ns < ended_ns and (one.status == "unknown" or one.ret_ns > began_ns)
    }
    kept = [one for one in history if one.key not in undone or one.call_ns < began_ns]
    return [unanswered(one) if one.key in undone and (one.ret_ns or 0) > began_ns else one for one in kept]


def unanswered(operation):
    return dataclasses.replace(operation, out=None, ret_ns=None, status="unknown")
