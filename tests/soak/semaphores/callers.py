"""A workload process. Takes one JSON argument, and acknowledges each command on stdin with a line.

Uses only the public API, so that it also runs on older releases.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys
import threading
from pathlib import Path
from typing import Any

from tests.soak.permits import use_in_bursts, use_permits

import tenure
from tenure.errors import TenureError


def opened(given: dict[str, Any]) -> tenure.Store:
    if (id := given["id"]) > len(given["members"]):
        return tenure.connect(given["redis"])
    return tenure.open(
        Path(given["folder"]) / f"member-{id}",
        cluster="semaphores",
        member_id=id,
        members=dict(enumerate(given["members"], 1)),
        redis=given["redis"][id - 1],
        config=tenure.Config(reads="everywhere", heartbeat_s=0.05, election_timeout_s=0.5),
    )


def main(given: dict[str, Any]) -> None:
    signal.alarm(given["lifetime_s"])
    folder, name, over = Path(given["folder"]), given["name"], threading.Event()
    print(tenure.__file__, flush=True)
    with opened(given) as store:
        loads = [
            threading.Thread(target=use_permits, args=(store, folder, f"{name}.{number}", over.is_set), daemon=True)
            for number in range(3)
        ]
        bursts = use_in_bursts(store, folder, f"{name}.bursts", over.is_set, given["is_former"])
        loads.append(threading.Thread(target=asyncio.run, args=(bursts,), daemon=True))
        for load in loads:
            load.start()
        for line in sys.stdin:
            if line == "stop\n":
                over.set()
                for load in loads:
                    load.join()
            else:
                with contextlib.suppress(TenureError):  # this member may not be the leader
                    store.engine.transfer_leadership(timeout=2)
            print(flush=True)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
