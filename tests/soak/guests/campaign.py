"""Tests three machines of four gunicorn workers under invalid flags, SIGALRM, paused members, reloads and restarts.

No process may hang or exit by itself. A flag must arrive within `ARRIVAL_S` of its acknowledged write, in every process
whose member follows the leader; on a slow machine, it must still arrive before the next fault.
A member counts as following if it was up to date before the write, and has the same
process, term and leader after it. All processes share one monotonic clock.
"""

import collections
import itertools
import math
import os
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness.campaign import Campaign
from tests.harness.ports import free_addresses
from tests.harness.waiting import wait_until
from tests.integration.hosts.servers import Dropped
from tests.integration.sharing.workers import keepers
from tests.soak.guests.machine import WORKERS, Machine

ARRIVAL_S = 0.1
PATIENCE_S = 25  # longer than a request takes during an outage, but below gunicorn's default timeouts
FLAGS_BETWEEN_FAULTS = 5
SETTLED_S = 1.0  # time for workers to attach to a new member
# The first pattern matches faulthandler's dump of a hung worker.
CRASH = re.compile(
    r"Timeout \(0:|WORKER TIMEOUT|Fatal Python error|Worker failed to boot|was sent SIG(?!TERM|HUP)|exited with code"
)


class Guests(Campaign):
    def __init__(self, folder, seed):
        super().__init__(folder, seed)
        self.machines = []
        self.longest_request_s = 0.0
        self.writes = []  # (serial, acknowledgement time, machines following the leader)
        self.committed = 0  # the leader's commit index before the previous write
        self.answers = collections.Counter()  # pid -> number of fully successful requests

    def ask(self, machine, *call):
        """Send a request. Returns None if it fails because the machine is stopping or reloading."""
        workers, begun = machine.workers, time.monotonic()
        try:
            answer = machine.ask(*call) if workers or machine.mains[-1].returncode is None else None
        except Dropped, AssertionError:
            if workers and machine.workers is workers:
                raise
            return None
        self.longest_request_s = max(self.longest_request_s, time.monotonic() - begun)
        assert answer is None or "error" not in answer, answer["error"]
        return answer

    def until_over(self, step, *arguments):
        while not self.over.wait(0.05):
            step(*arguments)

    def work(self, machine):
        if answer := self.ask(machine, "work"):
            self.report.operations.update(
                {"requests": 1, "alarms": answer["alarms"], "refusals": bool(answer["refused"])}
            )
            self.answers[answer["pid"]] += not answer["refused"]

    def write_flag(self, serials):
        before = {one: status for one in self.machines if (status := one.status()) and status.get("leader")}
        leader = next((one for one, status in before.items() if status["state"] == "leader"), None)
        if leader is None:
            return
        answer = self.ask(list(before)[(serial := next(serials)) % len(before)], "write", "serial", serial)
        if not answer or answer["at"] is None:
            return
        time.sleep(ARRIVAL_S)

        def follows(machine):
            first, then = before[machine], machine.status() or {}
            is_same = all(first[name] == then.get(name) for name in ("pid", "started_ns", "term", "leader"))
            is_current = first["applied_index"] >= self.committed and first["uptime_s"] > SETTLED_S
            return is_same and is_current and first["term"] == before[leader]["term"]

        following = list(filter(follows, before))
        if leader in following:
            self.writes.append((serial, answer["at"], following))
        self.committed = before[leader]["commit_index"]

    # ---------------------------------------------------------------------------------------------------------- faults

    def mistyped_flags(self):
        """Write an invalid flag value, and leave it in place so that new workers see it."""
        for value in (self.random.randrange(2, 100), self.random.choice(["many", None, [], 1.5])):
            wait_until(lambda value=value: self.ask(self.random.choice(self.machines), "write", "size", value)["at"])

    def stopped_members(self):
        holder = wait_until(self.random.choice(self.machines).status)["pid"]
        os.kill(holder, signal.SIGSTOP)
        try:
            time.sleep(self.random.uniform(1, 4))
        finally:
            os.kill(holder, signal.SIGCONT)

    def reloads(self):
        machine = self.random.choice(self.machines)
        machine.renew(machine.reload)

    def staggered_starts(self):
        """Stop all machines, then start them one by one. The first must serve without a quorum."""
        for machine in self.machines:
            machine.check_workers()
            machine.workers = set()
            machine.stop()
        self.start_one_by_one()

    def start_one_by_one(self):
        for position, machine in enumerate(self.random.sample(self.machines, len(self.machines))):
            machine.renew(machine.start)
            size = self.ask(machine, "read")["size"]
            assert position or size == "Timeout", "without a quorum, the stored value is unknown"
            time.sleep(self.random.uniform(0, 1))

    def faults(self):
        return [self.mistyped_flags, self.stopped_members, self.reloads, self.staggered_starts]

    # ------------------------------------------------------------------------------------------------------- lifecycle

    def start(self):
        members, admins = free_addresses([1, 2, 3]), free_addresses([1, 2, 3])
        self.stack.callback(wait_until, lambda: not keepers(self.folder), "the keepers end")
        self.stack.callback(self.search_logs)
        self.machines += (
            self.stack.enter_context(Machine(self.folder / str(id), id, members, admins[id])) for id in members
        )
        self.start_one_by_one()
        self.in_background(self.until_over, self.write_flag, itertools.count(1))
        for machine in self.machines:
            self.in_background(self.until_over, self.work, machine)

    def recover(self):
        goal = len(self.writes) + FLAGS_BETWEEN_FAULTS
        wait_until(lambda: len(self.writes) >= goal or self.over.is_set(), "flags are written")
        serial = self.writes[-1][0] if self.writes else 0
        for machine in self.machines:
            machine.check_workers()
            wait_until(lambda one=machine: one.workers <= one.have_seen(serial), f"flag {serial} reaches every worker")

    def count(self):
        return self.report.operations["alarms"]

    def finish(self):
        """Check that every call still works in every worker after the SIGALRM interruptions."""
        wait_until(lambda: self.ask(self.machines[0], "write", "size", 2)["at"], "a mistyped flag is corrected")
        self.answers.clear()
        with ThreadPoolExecutor(WORKERS) as pool:
            for machine in self.machines:
                wait_until(
                    lambda one=machine: (
                        [*pool.map(self.work, [one] * WORKERS)] and all(map(self.answers.get, one.workers))
                    )
                )
        for machine in self.machines:
            machine.check_workers()
            machine.stop()

    def check(self):
        """Check the delays of flags, requests and exits. Hangs, exits and lost flags are detected during the run."""
        delays = sorted(delay_s for machine in self.machines for delay_s in delays_s(machine, self.writes))
        events = [one["event"] for machine in self.machines for one in machine.diary()]
        self.report.operations.update({"arrivals of flags": len(delays), "scheduled runs": events.count("run")})
        if not delays:
            return ["no flag has arrived"]
        median, high, longest = (delays[int(share * (len(delays) - 1))] * 1000 for share in (0.5, 0.99, 1))
        self.report.notes.append(
            f"the delay of flags: median {median:.0f} ms, 99% {high:.0f} ms, longest {longest:.0f} ms"
        )
        longest_exit_s = max(machine.longest_exit_s for machine in self.machines)
        for what, took_s in (("request", self.longest_request_s), ("exit", longest_exit_s)):
            lines = self.report.slow if took_s > PATIENCE_S else self.report.notes
            lines.append(f"the longest {what} took {took_s:.1f} s")
        if late := sum(delay_s > ARRIVAL_S for delay_s in delays):
            self.report.slow.append(f"{late} flags arrived later than {ARRIVAL_S} s")
        return []

    def search_logs(self):
        """Report crashes and hangs found in the logs. Runs even after a failure."""
        for machine in self.machines:
            if machine.mains and (found := CRASH.search(log := machine.log.read_text(errors="replace"))):
                self.report.wrong.append(f"the log of machine {machine.id} says: {log[found.start() :][:6000]}")


def delays_s(machine, writes):
    """Yield each write's delay to each worker that was running from before the write until its deadline."""
    by_process = collections.defaultdict(list)
    for one in machine.diary():
        by_process[one["pid"]].append(one)
    for events in by_process.values():
        flags = [one for one in events if one["event"] == "flag"]
        ended = next((one["at"] for one in events if one["event"] == "end"), math.inf)
        for serial, written, following in writes if flags else ():
            if machine in following and flags[0]["at"] < written < ended - ARRIVAL_S:
                arrived = next((one["at"] for one in flags if one["serial"] >= serial), math.inf)
                yield max(0.0, arrived - written)
