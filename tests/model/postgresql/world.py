"""Simulates three instances and a database, with seeded random calls and faults."""

import heapq
import itertools
import math
import random
from functools import partial
lazy from collections.abc import Callable, Iterable

from .checker import Checker, Fault
from .database import Database
from .instance import Instance
from .rows import Kind, Statement
from .rules import MAX_SLACK, TTL

LENGTH = 30.0
STEPS = (0.2, 0.4, 1.0, 2 * TTL, 3600.0)
BETWEEN_STEPS = 2 * TTL + MAX_SLACK  # the safety margin covers one undetected clock step per lock


class World:
    """One simulation. Each seed enables only a few kinds of fault, so that they can interact."""

    def __init__(self, seed: int, off: str | None = None) -> None:
        self.random = random.Random(seed)
        self.now = 0.0
        self.checker = Checker()
        self.new_id = partial(next, itertools.count(1))
        self._off = off
        self._events: list[tuple[float, int, Instance | None, Callable[[], None]]] = []
        self._order = itertools.count()
        self._stepped_at = -BETWEEN_STEPS
        self._sessions = 0  # incremented when all sessions are ended
        pick = self.random.choice
        self._loss, self._lateness = pick((0, 0, 0.05, 0.2)), pick((0, 0.02, 0.1, 0.25))
        self._has_slow_commits = seed % 5 == 0  # closing rows commit late, so readers still see the lease
        self.database = Database(self)
        self.instances = [Instance(self) for _ in range(3)]
        for position in range(3):
            self._repeat(pick((0.03, 0.2, 3)), partial(self._call, position, Instance.read))
            self._repeat(pick((0.3, 3, 20)), partial(self._call, position, self._write))
            self._repeat(pick((0.05, 0.05, 3, 100)), partial(self._call, position, Instance.use_lock))
        of_database = (
            self._cut,
            self.database.restart,
            self._fail_over,
            self._restore,
            self._refuse_writes,
            self._step,
        )
        for fault in (self._freeze, self._replace, *of_database):
            if self.random.random() < 0.4:
                self._repeat(pick((1, 5)), fault)
        if seed % 7 == 6:
            self._repeat(10, self._call_off_move)

    def on(self, rule: str) -> bool:
        return rule != self._off

    def run(self) -> Checker:
        """Run the simulation. Raises `Fault` on a violation."""
        while self.now < LENGTH:
            self.now, _, instance, event = heapq.heappop(self._events)
            self.checker.now = self.now
            if instance is not None and instance.frozen_until > self.now:
                self.later(instance.frozen_until - self.now + 1e-6, instance, event)
            elif instance is None or instance in self.instances:
                event()
        return self.checker

    def later(self, delay: float, instance: Instance | None, event: Callable[[], None]) -> None:
        """Schedule an event. It is deferred while `instance` is frozen, and dropped if it has died."""
        heapq.heappush(self._events, (self.now + delay, next(self._order), instance, event))

    def _repeat(self, mean: float, event: Callable[[], None]) -> None:
        def again() -> None:
            event()
            self._repeat(mean, event)

        self.later(self.random.expovariate(1 / mean), None, again)

    # ---- the network

    def transmit(self, instance: Instance, statement: Statement) -> None:
        def arrive(checked: float | None = None) -> None:
            if sessions != self._sessions:
                return
            is_closing = statement.row is not None and statement.row.closed_by == statement.row.hash
            if is_closing and self._has_slow_commits and checked is None and not statement.row.answers:
                self.later(self.random.uniform(0, 3), None, partial(arrive, self.database.clock()))
                return
            reply = self.database.execute(statement, checked)
            if self.random.random() >= self._loss:
                self.later(self._delay(), instance, partial(instance.receive, statement, reply))

        sessions = self._sessions
        if self.random.random() >= self._loss:
            self.later(self._delay(), None, arrive)
        self.later(self.random.choice((0.2, 1.0, 4.0)), instance, partial(instance.give_up, statement))

    def _delay(self) -> float:
        is_late = self.random.random() < self._lateness
        return self.random.uniform(0.001, self.random.choice((0.4, 1.5, 5.0)) if is_late else 0.02)

    # ---- callers and faults

    def _call(self, position: int, call: Callable[[Instance], None]) -> None:
        if self.instances[position].frozen_until <= self.now:
            call(self.instances[position])

    def _write(self, instance: Instance) -> None:
        instance.request(self.random.choice((Kind.SET, Kind.SET_WITH_TTL, Kind.SET_IF_EVEN, Kind.SET_IF_EVEN)))

    def _freeze(self) -> None:
        instance, length = self.random.choice(self.instances), self.random.uniform(0, 3 * TTL)
        if instance.frozen_until <= self.now:
            instance.frozen_until = self.now + length
            instance.clocks.stopped_for += self.random.choice((0, length))

    def _replace(self) -> None:
        self.instances[self.random.randrange(3)] = Instance(self)

    def _call_off_move(self) -> None:
        """Abort a move after the other server has issued a token. All instances restart with new sessions."""
        if not self.checker.seen["steps back"] and not self.checker.seen["steps forward"]:
            self._stepped_at = math.inf  # the two servers' clocks agree
            self.checker.granted_elsewhere(int(self.database.clock() * 1e6) - 1)
            self.database.end_sessions()
            self.instances = [Instance(self) for _ in self.instances]
            self._sessions += 1

    def _cut(self) -> None:
        self.database.cut(kept=self.random.choice((1, 2, 5)))

    def _fail_over(self) -> None:
        self.database.fail_over(lost=self.random.choice((0, 1, 2, 5, 20)))

    def _restore(self) -> None:
        self.database.restore(lost=self.random.choice((1, 5, 20)), is_seen=self.on("restore_is_seen"))

    def _refuse_writes(self) -> None:
        self.database.read_only_until = self.now + self.random.uniform(0, 1.5)

    def _step(self) -> None:
        if self.now - self._stepped_at >= BETWEEN_STEPS:
            self._stepped_at = self.now
            step = self.random.choice(STEPS) * self.random.choice((-1, 1))
            self.checker.seen["steps back" if step < 0 else "steps forward"] += 1
            self.database.clock_offset += step


def first_fault(seeds: Iterable[int], off: str | None = None) -> tuple[int, Fault] | None:
    """Return the first failing seed and its fault, with the rule `off` disabled."""
    for seed in seeds:
        try:
            World(seed, off).run()
        except Fault as fault:
            return seed, fault
    return None
