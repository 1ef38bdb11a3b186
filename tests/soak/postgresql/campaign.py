"""Runs the instances and the servers of a campaign, and its faults."""

from __future__ import annotations

import collections
import contextlib
import itertools
import random
import signal
import subprocess
import sys
import time

from tests.harness.postgresql_proxy import PostgresqlProxy
from tests.harness.postgresql_server import Server
from tests.harness.tree import ROOT
from tests.harness.waiting import wait_until
from tests.soak.postgresql.judge import Verdict, judge

INSTANCES = 8
IN_STEP = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= %s"


class World:
    def __init__(self, folder, seed, stack):
        self.folder, self.chance, self.stack = folder, random.Random(seed), stack
        self.faults = collections.Counter()
        self.numbers = itertools.count()
        self.primary = stack.enter_context(Server(fsync="off"))
        self.add_standby()
        self.network = stack.enter_context(PostgresqlProxy(self.primary.port))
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
        with (self.folder / f"{name}.log").open("wb") as log:
            process = self.stack.enter_context(subprocess.Popen(command, cwd=ROOT, stderr=log))
        self.stack.callback(process.kill)
        return process

    def kills(self):
        number = self.chance.randrange(INSTANCES)
        self.instances[number].kill()
        self.instances[number] = self.new_instance()

    def freezes(self):
        frozen = self.chance.sample(self.instances, self.chance.choice((1, 3)))
        for one in frozen:
            one.send_signal(signal.SIGSTOP)
        time.sleep(self.chance.choice((0.3, 1.2, 2.5, 6)))
        for one in frozen:
            one.send_signal(signal.SIGCONT)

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
            if self.chance.random() > 0.03:
                return None
            self.faults["lost or late messages"] += 1
            return self.chance.choice(("lose", "unheard", "unheard", 0.05, 0.2, 1.0, 2.5))

        self.network.fault = fault
        time.sleep(3)
        self.network.fault = lambda _: None

    def answered(self):
        return sum(diary.read_bytes().count(b'"ok"') for diary in self.folder.glob("*.diary"))


def run(folder, operations, seed, limit_s) -> Verdict:
    """Each kind of fault happens at least once."""
    deadline = time.monotonic() + limit_s
    with contextlib.ExitStack() as stack:
        world = World(folder, seed, stack)
        kinds = [world.kills, world.freezes, world.crashes, world.promotions, world.bad_networks]
        wait_until(world.answered)
        while kinds and time.monotonic() < deadline:
            time.sleep(world.chance.uniform(0.5, 3))
            (fault := kinds.pop(world.chance.randrange(len(kinds))))()
            world.faults[fault.__name__.replace("_", " ")] += 1
            if not kinds and world.answered() < operations:
                kinds = [*[world.kills, world.freezes] * 2, world.crashes, world.promotions, world.bad_networks]
    return judge(folder, world.faults)
