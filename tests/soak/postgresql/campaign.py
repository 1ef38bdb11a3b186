"""Runs the PostgreSQL campaign's instances and servers, and injects faults."""

import contextlib
import itertools
import sys
import time

from tests.harness import postgresql_operations as operations
from tests.harness.campaign import Campaign
from tests.harness.postgresql_proxy import PostgresqlProxy
from tests.harness.postgresql_server import PASSWORD, Server, url_of
from tests.harness.processes import Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.soak import cached_load
from tests.soak.postgresql.application import CONNECTIONS, Application
from tests.soak.postgresql.checker import check_diaries
from tests.soak.postgresql.leaks import check_log, check_statistics

import tenure

INSTANCES = 8
ANSWERS_BETWEEN_FAULTS = 200
SCHEMA = "tenure_default"
SETTINGS = {
    "fsync": "off",
    "wal_level": "logical",
    "wal_retrieve_retry_interval": 100,
    "superuser_reserved_connections": 3,  # for the campaign itself
    "max_connections": 2 * INSTANCES + CONNECTIONS + 3,
}
IN_STEP = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= %s"


class FaultsOfPostgresql(Campaign):
    def start(self):
        self.numbers, self.has_had_round = itertools.count(), False
        self.statement_texts, self.logs = set(), {}
        self.primary = self.stack.enter_context(Server(**SETTINGS))
        self.primary.sql("SET ROLE app; CREATE TABLE orders (id int PRIMARY KEY)")
        tenure.open(self.primary.url).close()
        self.add_standby()
        self.network = self.stack.enter_context(PostgresqlProxy(self.primary.port))
        self.kinds_of_restore = itertools.cycle(self.random.sample(operations.RESTORES, len(operations.RESTORES)))
        self.password, self.undone = self.folder / "password", []
        self.password.write_text(PASSWORD)
        self.instances = [self.new_instance() for _ in range(INSTANCES)]
        self.application = Application(self)
        self.in_background(self.application.run)

    def add_standby(self):
        self.standby = self.stack.enter_context(Server(self.primary, **SETTINGS))
        self.primary.set("synchronous_standby_names", "walreceiver")  # excludes logical subscribers
        self.await_standby()

    def await_standby(self):
        """Wait until the standby is synchronous and has caught up."""
        wait_until(lambda: self.primary.sql(IN_STEP, "0/0"))
        time.sleep(0.5)  # let every session reload the setting
        ((written,),) = self.primary.sql("SELECT pg_current_wal_lsn()")
        wait_until(lambda: self.primary.sql(IN_STEP, written))

    def new_instance(self):
        name = f"i{next(self.numbers)}"
        url = f"{url_of(self.network.port, 'guarded')}&password_file={self.password}"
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
        with self.application.paused():
            self.primary.crash()
            self.primary.start()
        self.await_standby()

    def promotions(self):
        with self.application.paused():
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

        with self.application.paused():  # delayed statements use up connection slots
            self.network.fault = fault
            time.sleep(3)
            self.network.fault = lambda _: None
            self.primary.sql("SELECT pg_sleep(3)")

    def rebuilds(self):
        """Run VACUUM FULL or REINDEX, first holding a lock to simulate large tables."""
        tables = ", ".join(f"{SCHEMA}.{table}" for table in self.random.sample(operations.TABLES, 4))
        self.primary.sql(f"LOCK {tables}; SELECT pg_sleep({self.random.choice((1, 12)) if self.has_had_round else 1})")
        self.primary.sql(self.random.choice((f"VACUUM FULL {tables}", f"REINDEX SCHEMA {SCHEMA}")))

    def restores(self):
        kind, began_ns = next(self.kinds_of_restore), time.monotonic_ns()
        with contextlib.ExitStack() as stack:
            if kind is operations.template:
                stack.enter_context(self.application.paused())
            with kind(self.primary, SCHEMA):
                self.recover()
        # Instances may serve pre-restore data from memory until their leases expire.
        self.undone.append((began_ns, time.monotonic_ns() + 10**9))
        self.report.faults[f"restores by {kind.__name__}"] += 1

    def read_only_times(self):
        with self.application.paused():
            operations.set_read_only(self.primary, True)
            self.primary.crash()
            self.primary.start()
            self.recover()
            operations.set_read_only(self.primary, False)
        self.await_standby()

    def rotations(self):
        password = f"secret-{self.random.random()}"
        self.primary.sql(f"ALTER ROLE guarded PASSWORD '{password}'")
        (fresh := self.folder / "fresh").write_text(password)
        fresh.replace(self.password)
        self.network.hang_up()

    def moves(self):
        """Do a blue-green migration by logical replication, including one premature switch."""
        blue, green = self.primary, self.stack.enter_context(Server(**SETTINGS))
        green.sql(f"ALTER ROLE guarded PASSWORD '{self.password.read_text()}'")
        operations.subscribe(blue, green)
        self.network.point(green.port)
        time.sleep(1)
        self.network.point(blue.port)
        self.recover()
        with self.application.paused():
            operations.cut_over(blue, green, SCHEMA)
            self.primary = green
        self.standby.close()
        blue.close()
        self.network.point(green.port)
        self.add_standby()

    def faults(self):
        """Return a round's faults. Later rounds have more kills, freezes and restores."""
        self.has_had_round = bool(self.report.faults)
        of_instances = [self.kills, self.freezes] * (2 if self.has_had_round else 1)
        of_administrators = [self.rebuilds, self.read_only_times, self.rotations, self.moves, self.restores]
        of_administrators += [self.restores] * 3 * self.has_had_round
        return [*of_instances, self.crashes, self.promotions, self.bad_networks, *of_administrators]

    def recover(self):
        most = ANSWERS_BETWEEN_FAULTS * (5 if self.has_had_round else 1)  # CI runs only the first round
        goal = self.count() + self.random.randint(ANSWERS_BETWEEN_FAULTS, most)
        wait_until(lambda: self.count() >= goal, "the instances get answers", timeout_s=2 * HANG_S)
        self.statement_texts.update(self.primary.statement_texts())  # the next fault may erase the statistics and log
        self.logs[self.primary.port] = self.primary.log.read_text(errors="replace")

    def count(self):
        return sum(diary.read_bytes().count(b'"ok"') for diary in self.folder.glob("*.diary"))

    def finish(self):
        wait_until(lambda: any(b'"token"' in one.read_bytes() for one in self.folder.glob("*.diary")), "a lock is held")
        for instance in self.instances:
            instance.end()

    def check(self):
        self.report.operations["statements of the application"] = self.application.statements
        self.report.operations["entries in pg_stat_statements"] = len(self.statement_texts)
        yield from [check_statistics(self.statement_texts), *map(check_log, self.logs.values())]
        yield from cached_load.check_cached(self.folder, self.report.operations, self.undone)
        yield from [*check_diaries(self.folder, self.report.operations, self.undone), *self.application.errors]
