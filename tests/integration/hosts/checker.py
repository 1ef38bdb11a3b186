"""Takes a server through startup, worker recycling, reload and shutdown, checking every response."""

import contextlib
import itertools
import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.product_timeouts import ENDLESS_S, LENGTHEN
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.hosts.servers import Dropped, is_running
from tests.integration.sharing.workers import keepers

CRASH = re.compile(
    r"Exception ignored|Fatal Python error|Segmentation|WORKER TIMEOUT|NO MERCY|exited prematurely: (?!signal 15)"
    r"|\bTraceback(?!.*\n.*mark_as_worker_lost)"  # Celery logs this if a child is recycled right after replying
)
FIRST_RUN_S = 0.5  # scheduler startup delay; `services/test_schedules.py` tests the real two seconds
PREPARATION = f"{LENGTHEN}; pkgutil.resolve_name('tenure._services.schedules.runner').SETTLING_S = {FIRST_RUN_S}"
SHORT_TTL_S = 2  # role TTL for servers whose workers exit without releasing it
LONG_TTL_S = 24  # for servers that may skip the release; at least two thirds remain when a holder exits
FREED_S = 8  # maximum time to free a role; shorter than any expiry


class Checker:
    """Runs the checks against one server. `opening` describes how to open the store."""

    def __init__(self, server, opening):
        self.server, self.host = server, server.host
        self.visits = []
        self.dropped = []
        self._names = map(str, itertools.count())
        self._published = 0
        self._seen = {}  # watched values, by pid
        role_ttl_s = ENDLESS_S if self.host.exits_in_order else SHORT_TTL_S
        if self.host.may_skip_exit_hooks:
            role_ttl_s = LONG_TTL_S
        given = opening | {"long_ttl": ENDLESS_S, "role_ttl": role_ttl_s, "preparation": PREPARATION}
        (server.folder / "store.json").write_text(json.dumps(given))

    def ask(self, *call):
        answer = self.server.ask(*call)
        assert "error" not in answer, answer["error"]
        return answer

    def diary(self, name):
        file = self.server.folder / name
        return [json.loads(line) for line in file.read_text().split("\n")[:-1]] if file.exists() else []

    def visit(self, name):
        answer = self.ask("visit", name)
        self.visits.append(answer)
        assert (answer["echo"], answer["large"]) == (name, True)
        return answer

    def visit_together(self):
        with ThreadPoolExecutor(6) as pool:
            return list(pool.map(self.visit, itertools.islice(self._names, 6)))

    @contextlib.contextmanager
    def under_load(self):
        """Send requests during the block, recording dropped connections."""
        is_over = threading.Event()

        def load():
            while not is_over.wait(0.02):
                try:
                    self.visit(name := next(self._names))
                except Dropped:
                    self.dropped.append(name)

        with ThreadPoolExecutor(1) as pool:
            loading = pool.submit(load)
            try:
                yield
            finally:
                is_over.set()
            loading.result()

    # -------------------------------------------------------------------------------------------------- single checks

    def workers_show(self, colour, sizes):
        """Visit until every worker has shown these flags. Returns the workers."""
        showing = set()

        def have_all():
            for answer in self.visit_together():
                if answer["flags"][0] == colour:
                    assert answer["flags"][1] in sizes
                    showing.add(answer["pid"])
            return len(showing) >= self.host.workers

        try:
            wait_until(have_all, f"every worker shows {colour}")
        except AssertionError as error:
            error.add_note(f"the last answers: {[(one['pid'], one['flags']) for one in self.visits[-6:]]}")
            raise
        return showing

    def watches_miss_nothing(self):
        for _ in range(4):
            self._published += 1
            answer = self.ask("publish", self._published)
            seen = self._seen.setdefault(answer["pid"], [])
            seen += answer["seen"]
            assert seen == list(range(seen[0], self._published + 1))

    def schedule_goes_on(self):
        """Check that jobs run without any requests."""
        since = time.monotonic()
        wait_until(lambda: any(run["at"] > since for run in self.diary("runs")), "the schedule goes on")

    @contextlib.contextmanager
    def freeing(self):
        """Check that the block ends before the role could have expired."""
        begun = time.monotonic()
        yield
        if self.host.may_skip_exit_hooks:
            took_less(time.monotonic() - begun, FREED_S)

    def role_is_taken(self, former_token):
        with self.freeing():
            answer = wait_until(lambda: (found := self.ask("claim"))["token"] and found, "the role is free")
        assert answer["token"] > former_token
        return answer

    # --------------------------------------------------------------------------------------------------- the scenario

    def run(self):
        self.server.start()
        self.visit("first")
        if not self.host.main_may_have_threads:
            assert len(list(Path(f"/proc/{self.server.mains[-1].pid}/task").iterdir())) == 1
        self.workers_show("red", {1})
        assert self.ask("set_flags", "green", 2)["flags"] == ["green", 2]
        self.workers_show("green", {2})
        self.watches_miss_nothing()
        self.schedule_goes_on()
        chief = self.role_is_taken(0)

        # Store an invalid flag. Running processes keep the last valid value, and new ones cannot read it.
        assert self.ask("set_flags", "blue", "many")["flags"] == ["blue", 2]
        with self.under_load() if self.host.exits_in_order else contextlib.nullcontext():  # else a job may be lost
            self.server.recycle(chief["pid"])
            wait_until(lambda: not is_running(chief["pid"]), "the worker ends")
        workers = self.workers_show("blue", {None, 2})
        chief = self.role_is_taken(chief["token"])

        with self.under_load():
            self.server.reload()
            wait_until(lambda: not any(map(is_running, {*workers, chief["pid"]})), "the old workers end")
        self.ask("set_flags", "white", 3)
        workers = self.workers_show("white", {3})
        self.watches_miss_nothing()
        self.role_is_taken(chief["token"])
        self.schedule_goes_on()

        self.server.stop()
        wait_until(lambda: not any(map(is_running, workers)) and not keepers(self.server.folder), "all processes end")

    def check_what_is_left(self, store):
        """Check the application's store after the server has stopped."""
        for field, key in (("count", "visits"), ("entry", "ledger")):
            numbers = [one[field] for one in self.visits]
            assert len(set(numbers)) == len(numbers)
            assert len(numbers) <= max(numbers) <= int(store[key]) <= len(numbers) + len(self.dropped)
        tokens = [one["token"] for one in sorted(self.visits, key=lambda one: one["entry"])]
        assert tokens == sorted(set(tokens))

        runs = self.diary("runs")
        assert len({(run["due"], run["attempt"]) for run in runs}) == len(runs)
        assert runs[0]["at"] >= self.diary("imports")[0]["at"] + FIRST_RUN_S
        assert store.json["tenure:schedule:tick"]["state"] != "failed"
        if not self.host.main_runs_jobs:
            assert not {run["pid"] for run in runs} & {main.pid for main in self.server.mains}

        with self.freeing(), store.lock("ledger", timeout=HANG_S), store.elected("chief", timeout=HANG_S):
            pass
        assert not CRASH.search(self.server.log.read_text(errors="replace"))
        assert sum(one["small"] for one in self.visits) == 5
