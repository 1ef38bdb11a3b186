"""Runs the instances and the servers of a campaign, and its faults."""

from __future__ import annotations

import itertools
import sys
import time

from tests.harness.campaign import Campaign
from tests.harness.postgresql_proxy import PostgresqlProxy
from tests.harness.postgresql_server import Server
from tests.harness.processes import Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.soak.postgresql.judge import judge

INSTANCES = 8
ANSWERS_BETWEEN_FAULTS = 200
IN_STEP = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= %s"


class FaultsOfPostgresql(Campaign):
    def start(self):
        self.numbers = itertools.count()
        self.primary = self.stack.enter_context(Server(fsync="off"))
        self.add_standby()
        self.network = self.stack.enter_context(PostgresqlProxy(self.primary.port))
        self.instances = [self.new_instance() for _ in range(INSTANCES)]

    def add_standby(self):
        self.standby = self.stack.enter_context(Server(self.primary, fsync="off"))
        self.primary.set("synchronous_standby_names", "*")
        self.await_standby()

    def await_standby(self):
        """Afterwards it has all that an instance has seen or will see."""
        wait_until(lambda: self.primary.sql(IN_STEP, "0/0"))
        time.sleep(0.5)  # each session has read the setting by then
        ((written,),) = self.primary.sql("SELECT pg_current_wal_lsn()")
        wait_until(lambda: self.primary.sql(IN_STEP, written))

    def new_instance(self):
        name = f"i{next(self.numbers)}"
        url = self.network.url
        command = [sys.executable, "-m", "tests.soak.postgresql.instance", url, self.folder / f"{name}.diary", name]
        return self.stack.enter_context(Process(command, log=self.folder / f"{name}.log", cwd=ROOT))

    def kills(self):
        number = self.random.randrange(INSTANCES)
        self.instances[number].end()
        self.instances[number] = self.new_instance()

    def freezes(self):
        frozen = self.random.sample(self.instances, self.random.choice((1, 3)))
        for one in frozen:
            one.freeze()
        time.sleep(self.random.choice((0.3, 1.2, 2.5, 6)))
        for one in frozen:
            one.resume()

    def crashes(self):
        self.primary.crash()
        self.primary.start()
        self.await_standby()

    def promotions(self):
        self.primary.close()
        self.standby.sql("ALTER SYSTEM RESET synchronous_standby_names")
        self.standby.sql("SELECT pg_reload_conf()")
        self.standby.promote()
        self.primary = self.standby
        self.network.point(self.primary.port)
        self.add_standby()

    def bad_networks(self):
        def fault(_):
            if self.random.random() > 0.03:
                return None
            self.report.faults["lost or late messages"] += 1
            return self.random.choice(("lose", "unheard", "unheard", 0.05, 0.2, 1.0, 2.5))

        self.network.fault = fault
        time.sleep(3)
        self.network.fault = lambda _: None

    def faults(self):
        """After the first round, instances suffer twice as often as servers."""
        of_instances = [self.kills, self.freezes] * (2 if self.report.faults else 1)
        return [*of_instances, self.crashes, self.promotions, self.bad_networks]

    def recover(self):
        goal = self.count() + self.random.randint(ANSWERS_BETWEEN_FAULTS, 5 * ANSWERS_BETWEEN_FAULTS)
        wait_until(lambda: self.count() >= goal, "the instances get answers", timeout_s=2 * HANG_S)

    def count(self):
        return sum(diary.read_bytes().count(b'"ok"') for diary in self.folder.glob("*.diary"))

    def finish(self):
        wait_until(lambda: any(b'"token"' in one.read_bytes() for one in self.folder.glob("*.diary")), "a lock is held")
        for instance in self.instances:
            instance.end()

    def check(self):
        return judge(self.folder, self.report.operations)
