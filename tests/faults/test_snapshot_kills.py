"""A process is killed, or loses power, while it takes snapshots. No acknowledged write is lost."""

import os
import random
import subprocess
import sys
import time
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.processes import Process

PROGRAM = """
import asyncio, os, sys
from tenure._dev import file_faults
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.engine import NativeEngine

if faults := os.environ["TENURE_STORAGE_FAULTS"]:
    file_faults.configure(faults)
folder, port, first = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
machine = KeyValueMachine()
engine = NativeEngine(
    machine, directory=folder, cluster_id=bytes(16), member_id=1, members={1: f"127.0.0.1:{port}"},
    config=Config(heartbeat_s=0.05, election_timeout_s=0.2, segment_bytes=4 << 20, snapshot_every=200,
                  stall_limit_s=60, call_timeout_s=60),
)
engine.wait_for_leader()
engine.linearizable_read(timeout=60)
held = 0
while machine.get(b"%08d" % (held + 1)) is not None:
    held += 1
counters = engine.status().counters
print("held", held, machine.count(), counters["snapshot_index"], counters["applied_entries"], flush=True)

async def run():
    number = held
    while True:
        batch = range(number + 1, number + 51)
        await asyncio.gather(*[
            engine.aio.propose(encode((b"SET", b"%08d" % n, bytes(500))), timeout=60) for n in batch])
        number += 50
        print("acked", number, flush=True)

asyncio.run(run())
"""


def live_and_die(folder: Path, source: random.Random, faults: str):
    """Run and kill a writer. Returns its initial key count, snapshot index, replay count and last acked write."""
    with Process(
        [sys.executable, "-c", PROGRAM, folder, free_port(), 0],
        log=folder.with_suffix(".log"),
        stdout=subprocess.PIPE,
        env={**os.environ, "TENURE_STORAGE_FAULTS": faults},
        text=True,
    ) as process:
        line = process.read_line().split()
        out = "".join(process.read_line() for _ in range(source.randrange(10, 60)))
        time.sleep(source.uniform(0, 0.02))  # so that the kill does not always follow an acknowledgement
        process.kill()
        out += process.stdout.read()
    held, size, began_with, applied = map(int, line[1:])
    assert held == size, f"{size} keys are there, but only the first {held} have no gap"
    acked = max([held] + [int(word.split()[1]) for word in out.splitlines() if word.startswith("acked ") and word[6:]])
    return held, began_with, applied, acked


@pytest.mark.long
@pytest.mark.parametrize("faults", ["", "hold_unsynced"], ids=["killed", "power_lost"])
def test_crash_while_taking_snapshots_loses_no_acknowledged_write(tmp_path, faults):
    source = random.Random(7)
    acked = began_with = 0
    for incarnation in range(8):
        held, began_with, applied, now_acked = live_and_die(tmp_path / "host", source, faults)
        assert held >= acked, f"incarnation {incarnation}: {acked} were acknowledged, {held} are there"
        assert applied <= 3000, f"incarnation {incarnation}: {applied} entries were applied again"
        acked = now_acked
        files = sorted(path.name for path in (tmp_path / "host").iterdir() if path.name.startswith("snap"))
        print(
            f"incarnation {incarnation}: held {held}, began with snapshot {began_with}, applied {applied}, "
            f"acknowledged {acked}, {files}"
        )
    assert began_with > 0, "no incarnation began with a snapshot: the test has shown nothing"
