"""Concurrent awaited reads on leaders, followers and workers stay linearizable through pauses and kills."""

import contextlib
import random
import signal
import subprocess
import sys
import time

import pytest
from tests.harness.waiting import HANG_S, wait_until

from tenure.engine._network.ports import reserved_ports
from tenure.sim.history import parse_operation
from tenure.sim.linearizability import Verdict, check

# Members 1 and 2 are each shared by two processes. Member 3 is embedded in one.
MEMBER_OF_PROCESS = (1, 2, 3, 1, 2)
PROGRESS_BYTES = 20_000


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("reads", ["read_index", "lease"])
def test_concurrent_awaited_reads_are_linearizable(tmp_path, seed, long, reads):
    luck, paths = random.Random(seed), [tmp_path / f"{number}.jsonl" for number in range(len(MEMBER_OF_PROCESS))]

    def start(number):
        member = MEMBER_OF_PROCESS[number]
        arguments = map(str, (tmp_path / str(member), member, reads, paths[number], *ports))
        command = [sys.executable, "-m", "tests.faults.awaited_reads_process", *arguments]
        process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        stack.callback(process.kill)
        assert process.stdout.readline() == b"open\n"
        return process

    def await_progress():
        for path in paths:
            path.touch()
        goals = {path: path.stat().st_size + PROGRESS_BYTES for path in paths}
        wait_until(lambda: all(path.stat().st_size > goal for path, goal in goals.items()), "every process reads")

    with reserved_ports(3) as ports, contextlib.ExitStack() as stack:
        processes = list(map(start, range(len(paths))))
        for step in range(60 if long else 4):
            await_progress()
            if step % 4 < 3:  # pausing each member in turn also deposes the leader
                paused = [one for one, id in zip(processes, MEMBER_OF_PROCESS, strict=True) if id == step % 4 + 1]
                for process in paused:
                    process.send_signal(signal.SIGSTOP)
                time.sleep(luck.uniform(1.0, 1.5))
                for process in paused:
                    process.send_signal(signal.SIGCONT)
            else:
                victim = luck.randrange(len(processes))
                processes[victim].kill()
                processes[victim].wait()
                processes[victim] = start(victim)
        await_progress()
        for process in processes:
            process.stdin.close()
        assert [process.wait(HANG_S) for process in processes] == [0] * len(processes)

    # A write is recorded before it is sent, and again once it is acknowledged.
    operations = [parse_operation(line) for path in paths for line in path.read_text().splitlines()]
    writes = {one.value: one for one in operations if one.op == "set"}
    report = check([*writes.values(), *(one for one in operations if one.op == "get")])
    assert report.verdict is Verdict.LINEARIZABLE, report.violation
    assert any(write.status == "ok" for write in writes.values())
