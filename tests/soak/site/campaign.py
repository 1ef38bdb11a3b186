"""The Django example on three members, while workers are recycled and killed, and machines migrate and restart.

No member may be replaced. A request may fail only if a worker of its machine was killed meanwhile. Each run of a job
that outlasts the workers must begin and finish once, under `manage.py run_schedules`.
"""

import collections
import contextlib
import http.client
import itertools
import json
import os
import re
import signal
import time

from tests.harness.campaign import Campaign
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import Processes, ask, three_members
from tests.integration.hosts.servers import is_running
from tests.soak.site.machine import Machine

import tenure

PAGE = re.compile(r"visit (\d+) of the site, and (\d+) of yours")
CRASH = re.compile(r"lost its disk|WORKER TIMEOUT|Fatal Python error|Worker failed to boot|Traceback")
WAITS = ("TENURE_CALL_TIMEOUT_S", "TENURE_STALL_LIMIT_S")


class Site(Campaign):
    """The Django campaign. `is_patient` lengthens tenure's timeouts."""

    def __init__(self, folder, seed, *, job_s, max_requests=50, is_patient=False):
        super().__init__(folder, seed)
        self.job_s, self.every_s = job_s, job_s + max(job_s / 4, 1)
        self.max_requests, self.is_patient = max_requests, is_patient
        self.diary = folder / "diary"
        self.machines = []
        self.visits = []  # visit numbers returned by the site
        self.answers = collections.Counter()  # by machine
        self.longest_request_s = 0.0
        self.stored = {}  # final values read from the store

    def browse(self, machine):
        """Simulate a visitor, checking that the session counts every successful request."""
        headers, own, in_doubt = {}, 0, 0
        while not self.over.wait(0.05):
            with machine.balancer:
                if not machine.is_in_service:
                    continue
                kills, begun = machine.kills, time.monotonic()
                try:
                    status, body, answered = ask(machine.port, "/", headers=headers)
                except ConnectionError, http.client.IncompleteRead:
                    if kills % 2 == 0 and machine.kills == kills:
                        raise
                    status = None
            self.longest_request_s = max(self.longest_request_s, time.monotonic() - begun)
            is_cut = status == 200 and not PAGE.search(body) and (kills % 2 or machine.kills != kills)
            if status is None or is_cut:  # without Content-Length, a truncated body raises no error
                self.report.operations["requests in killed workers"] += 1
                in_doubt += 1
                continue
            assert status == 200, f"a request has failed with {status}: {body}"
            visit, counted = map(int, PAGE.search(body).groups())
            assert own < counted <= own + in_doubt + 1, f"a session has counted {counted} after {own}"
            headers, own, in_doubt = {"Cookie": answered["Set-Cookie"].partition(";")[0]}, counted, 0
            self.visits.append(visit)
            self.answers[machine] += 1

    def events(self, name):
        lines = map(json.loads, self.diary.read_text().split("\n")[:-1])
        return [one for one in lines if one["event"] == name]

    # ---------------------------------------------------------------------------------------------------------- faults

    def killed_workers(self):
        machine = self.random.choice(self.machines)
        victim = self.random.choice(wait_until(machine.workers))
        with machine.killing(), contextlib.suppress(ProcessLookupError):  # the worker may have just been recycled
            os.kill(victim, signal.SIGKILL)
            wait_until(lambda: not is_running(victim), "the worker dies")

    def restarts(self, *, has_volume=True):
        machine = self.random.choice(self.machines)
        machine.stop(self.job_s)
        machine.migrate(has_volume=has_volume)
        machine.start()
        machine.enter_service()

    def restarts_after_a_migrate_without_the_volume(self):
        self.restarts(has_volume=False)

    def faults(self):
        return [
            self.killed_workers,
            self.restarts,
            self.killed_workers,
            self.restarts_after_a_migrate_without_the_volume,
        ]

    # ------------------------------------------------------------------------------------------------------- lifecycle

    def start(self):
        self.diary.touch()
        self.processes = self.stack.enter_context(Processes(self.folder))
        job = {"diary": str(self.diary), "seconds": self.job_s, "every_s": self.every_s}
        job["ttl_s"] = HANG_S if self.is_patient else 10
        folders = [self.folder / f"machine-{id}" for id in (1, 2, 3)]
        for folder, given in zip(folders, three_members(*(one / "data" for one in folders)), strict=True):
            variables = {name: value for name, value in given.items() if self.is_patient or name not in WAITS}
            self.machines.append(
                Machine(folder, self.processes, variables | {"JOB": json.dumps(job)}, self.max_requests)
            )
            self.machines[-1].start()
        for machine in self.machines:
            machine.enter_service()
            self.in_background(self.browse, machine)

    def recover(self):
        """Wait until each machine has served another `max_requests` requests."""
        goals = {one: self.answers[one] + self.max_requests for one in self.machines}
        wait_until(
            lambda: self.over.is_set() or all(self.answers[one] >= goal for one, goal in goals.items()),
            "every machine answers",
            timeout_s=2 * HANG_S,
        )

    def count(self):
        return len(self.visits)

    def finish(self):
        wait_until(lambda: self.events("end"), "a run finishes", timeout_s=2 * self.every_s + HANG_S)
        for machine in self.machines:
            machine.commands[-1].send_signal(signal.SIGTERM)
        for machine in self.machines:
            assert machine.commands[-1].wait(self.job_s + HANG_S) == 0, machine.commands[-1].describe()
        with tenure.open(self.machines[0].folder / "data", shared=True) as store:
            self.stored = {name: int(store.get(name, b"0", timeout=HANG_S)) for name in ("visits", "reports")}
            self.stored["members"] = sorted(one.id for one in store.engine.configuration().members)
        for machine in self.machines:
            machine.server.send_signal(signal.SIGTERM)
        for machine in self.machines:
            assert machine.server.wait(HANG_S) == 0, machine.server.describe()

    def check(self):
        logs, operations = self.processes.logs(), self.report.operations
        operations.update({"requests": len(self.visits), "recycled workers": logs.count("Autorestarting worker")})
        self.report.notes.append(f"the longest request took {self.longest_request_s:.1f} s")
        if self.stored["members"] != [1, 2, 3]:
            yield f"a member was replaced: the group has {self.stored['members']}"
        if found := CRASH.search(logs):
            yield f"a log says: {logs[max(0, found.start() - 200) :][:6000]}"
        if len(set(self.visits)) < len(self.visits):
            yield "two visits have got the same number"
        if not 0 <= self.stored["visits"] - len(self.visits) <= operations["requests in killed workers"]:
            yield f"the store has counted {self.stored['visits']} visits, and the visitors {len(self.visits)}"
        if operations["requests in killed workers"] > self.report.faults["killed workers"]:
            yield "more requests have failed than workers were killed, although a worker serves one at a time"
        yield from self.check_runs()

    def check_runs(self):
        begun, ended = self.events("begin"), self.events("end")
        dues = [one["due"] for one in begun]
        self.report.operations["finished runs"] = len(ended)
        if dues != sorted(set(dues)) or dues != [one["due"] for one in ended] or self.stored["reports"] != len(dues):
            yield f"not every run has begun and finished once: {begun} began, and {ended} ended"
        if wrong := [one for one in ended if one["attempt"] != 1 or one["is_lost"]]:
            yield f"runs were interrupted, or have lost their lock: {wrong}"
        if {one["pid"] for one in begun} - {one.pid for machine in self.machines for one in machine.commands}:
            yield "a run was made outside of `run_schedules`"
        if gaps := sum(later - one > 1.5 * self.every_s for one, later in itertools.pairwise(dues)):
            self.report.slow.append(f"runs were skipped {gaps} times")
