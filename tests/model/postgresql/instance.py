"""Models an instance: its callers, its replica and its single in-flight statement."""

from dataclasses import dataclass
from typing import NamedTuple

from . import evaluation
from .checker import Call
from .clocks import Clocks, GroupTime, Instant
from .rows import Answer, Kind, Post, Prefix, Reply, Row, Statement
from .rules import DRIFT, LEASE, MAX_SLACK, POST, SLACK, STEP, TIMEOUT, TTL
lazy from .world import World


@dataclass
class Request:
    """A call that has no answer yet."""

    kind: Kind
    began: Instant
    holder: int = 0
    may_be_posted: bool = False


class Flight(NamedTuple):
    """An in-flight statement, with the reads and refusals awaiting its reply."""

    statement: Statement
    sent: Instant
    reads: int
    refusals: tuple[int, ...]


class Instance:
    """A process that uses the store. It starts without a replica."""

    def __init__(self, world: World) -> None:
        self.world, self.on = world, world.on
        self.clocks = Clocks(world)
        self.frozen_until = 0.0
        self._time = GroupTime(world, self.clocks)
        self._last = Row(n=-1)
        self._identity = self._last.epoch
        self._loaded_at = self._highest_version = self._shown_version = 0
        self._answered: set[int] = set()
        self._fresh: Instant | None = None  # None if the replica may be arbitrarily stale
        self._closing_seen = self._write_seen = self.clocks.now()
        self._slack = SLACK
        self._arrived = 0.0  # the database's clock at the first reply
        self._posts: tuple[Post, ...] = ()
        self._flight: Flight | None = None
        self._requests: dict[int, Request] = {}
        self._reads: list[float] = []
        self._held: tuple[int, Instant] | None = None

    # ---- callers

    def read(self) -> None:
        is_leased = self._last.prefix is Prefix.LEASED or not self.on("only_if_leased")
        is_leased = is_leased and self._last.epoch == self._identity
        if is_leased and self._fresh is not None and self.clocks.age(self._fresh) < LEASE * (1 - DRIFT):
            self.world.checker.read(self.world.now, self._last.value, "reads from memory")
        else:
            self._reads.append(self.world.now)
            self.send()

    def request(self, kind: Kind, holder: int = 0) -> None:
        if len(self._requests) < 2:
            id = self.world.new_id()
            self.world.checker.calls[id] = Call(kind, self.world.now)
            self._requests[id] = Request(kind, self.clocks.now(), holder)
            self.send()

    def use_lock(self) -> None:
        """Use the lock if it is held; otherwise request it."""
        if self._held is None:
            if not any(one.kind is Kind.LOCK for one in self._requests.values()):
                self.request(Kind.LOCK)
            return
        id, since = self._held
        if self.clocks.age(since) >= TTL * (1 - DRIFT):
            self._held = None
            return
        self.world.checker.uses_lock(id)
        if self.world.random.random() < 0.1:
            self._held = None
            self.request(Kind.UNLOCK, id)

    def _tell(self, id: int, answer: Answer) -> None:
        if (request := self._requests.pop(id, None)) is None:
            return
        self.world.checker.told(id, answer)
        if request.kind is Kind.LOCK and answer is Answer.DONE:
            before = max(request.began, self._fresh or request.began)
            self._held = (id, before if self.on("hold_from_before") else self.clocks.now())

    # ---- sending

    def send(self) -> None:
        if self._flight is not None:
            return
        for id, request in list(self._requests.items()):
            if self._is_overdue(request) and not (request.may_be_posted and self.on("timeout_by_row")):
                self._tell(id, Answer.TIMEOUT)
        if not self._requests and not self._reads:
            return
        row, posts, refusals = None, (), ()
        if self._fresh is not None and self._time.is_recent():
            row, posts, refusals = self._decide()
        statement = Statement(self._last, self._identity, row, posts)
        self._flight = Flight(statement, self.clocks.now(), len(self._reads), refusals)
        self.world.transmit(self, statement)

    def _is_overdue(self, request: Request) -> bool:
        return self.clocks.waited(request.began) > TIMEOUT

    def _decide(self) -> tuple[Row | None, tuple[Post, ...], tuple[int, ...]]:
        """Return the row to append, the posts to store if that fails, and the refusals that need no row."""
        last, wall = self._last, self.clocks.now().wall
        start = last._replace(
            n=last.n + 1, hash=self.world.new_id(), previous=last.hash, time=max(last.time, self._time.estimate()),
            skew=self._time.skew, slack=self._slack, reading=self._time.reading, answers=(),
        )  # fmt: skip
        row = evaluation.without_expired(start)
        if last.epoch != self._identity:
            return evaluation.new_epoch(row, self._identity, self._highest_version, wall, self.on), (), ()
        wants_lock = any(request.kind is Kind.LOCK for request in self._requests.values())
        if (
            wants_lock
            and last.version < int(min(self._arrived, row.reading.database) * 1e6)
            and self.on("first_lock_jumps")
        ):
            return row._replace(version=int(row.reading.database * 1e6)), (), ()
        row = self._with_requests(row) if self._requests else self._with_lease(row)
        answers, own = dict(row.answers), self._requests
        posts = tuple(
            self._post_of(id, row)._replace(waits=id not in answers) for id in own if not self._is_overdue(own[id])
        )
        is_first_try = all(id in own and not own[id].may_be_posted for id in answers)
        for id, request in own.items():
            request.may_be_posted = True
            self.world.checker.calls[id].last_sent = self.world.now
        is_unchanged = row._replace(answers=()) == start and Answer.TIMEOUT not in answers.values()
        if is_unchanged and (is_first_try or not self.on("refusal_by_row")):
            return None, posts, tuple(answers)
        return row, posts, ()

    def _post_of(self, id: int, row: Row) -> Post:
        request = self._requests[id]
        return Post(id, request.kind, request.holder, self._last.n, row.epoch, row.time + POST, waits=False)

    def _with_requests(self, row: Row) -> Row:
        if row.prefix is Prefix.CLOSING and self._has_waited(row):
            row = row._replace(prefix=Prefix.OPEN)
        elif row.prefix is Prefix.CLOSING and row.seen_closing is None and self._time.asked > self._closing_seen:
            row = row._replace(seen_closing=row.time)
        others = {post.id: post for post in self._posts if self._may_evaluate(post, row)}
        for post in (others | {id: self._post_of(id, row) for id in self._requests}).values():
            if post.id in self._requests and self._is_overdue(self._requests[post.id]):
                row = evaluation.answered(row, post.id, Answer.TIMEOUT)
            else:
                row = evaluation.evaluated(row, post, self.clocks.now().wall, self.on)
        if row.closed_by == row.hash and not self.on("witness_has_seen"):
            row = row._replace(seen_closing=row.time)
        return row

    def _has_waited(self, row: Row) -> bool:
        needed = LEASE * (1 + DRIFT if self.on("wait_for_drift") else 1)
        margin = STEP + row.slack if self.on("witness_margin") else -LEASE * DRIFT
        if row.seen_closing is not None and row.time >= row.seen_closing + needed + margin:
            self.world.checker.seen["waits that a witness has ended"] += 1
            return True
        return self.clocks.waited(self._closing_seen) >= needed or not self.on("wait")

    def _may_evaluate(self, post: Post, row: Row) -> bool:
        return (
            post.epoch == row.epoch
            and (row.time <= post.ends or not self.on("post_ends"))
            and (post.id not in self._answered or not self.on("answered"))
            and (post.after >= self._loaded_at or not self.on("all_rows_seen"))
        )

    def _with_lease(self, row: Row) -> Row:
        """Update the lease when there are no pending writes."""
        if row.prefix is Prefix.CLOSING and self.clocks.waited(self._closing_seen) >= 3 * LEASE:
            row = row._replace(prefix=Prefix.OPEN)
        is_quiet = self.clocks.waited(self._write_seen) >= LEASE
        if row.prefix is Prefix.OPEN and is_quiet and (row.value_ends is None or not self.on("no_lease_with_ttl")):
            row = row._replace(prefix=Prefix.LEASED)
        return row

    # ---- receiving

    def give_up(self, statement: Statement) -> None:
        """Stop waiting for the reply. The statement may still execute."""
        if self._flight is not None and self._flight.statement is statement:
            self._flight = None
            self.send()

    def receive(self, statement: Statement, reply: Reply) -> None:
        flight = self._flight
        if flight is None or flight.statement is not statement:
            return
        self._flight, self._identity, self._posts = None, reply.identity, reply.posts
        self._arrived = self._arrived or reply.clock
        if reply.rows is None:
            self._load(reply.snapshot)
            self.send()
            return
        for row in reply.rows:
            self._apply(row)
        self._time.learn(reply.clock, flight.sent, self._last)
        if statement.row is not None:
            self._slack = min(2 * self._slack, MAX_SLACK) if reply.mistimed else SLACK
        self._fresh = flight.sent if self.on("age_from_sending") else self.clocks.now()
        if self._last.epoch == reply.identity:
            self._settle(flight, is_unchanged=not reply.rows)
        elif reply.is_read_only and (self._last.version >= self._shown_version or not self.on("last_row_seen")):
            self._answer_reads(flight, "reads while an epoch is due")
        self.world.later(self.world.random.uniform(0, 0.1), self, self.send)

    def _settle(self, flight: Flight, *, is_unchanged: bool) -> None:
        if is_unchanged or not self.on("refusal_confirmed"):
            for id in flight.refusals:
                self._tell(id, Answer.REFUSED)
        self._answer_reads(flight, "reads that asked")

    def _answer_reads(self, flight: Flight, source: str) -> None:
        if self._last.epoch != self._identity:
            self.world.checker.shows(self._last.version, self._shown_version)
        self._shown_version = self._last.version
        count = flight.reads if self.on("own_statement") else len(self._reads)
        for began in self._reads[:count]:
            self.world.checker.read(began, self._last.value, source)
        del self._reads[:count]

    def _apply(self, row: Row) -> None:
        last, now = self._last, self.clocks.now()
        self.world.checker.applied(row, last)
        if row.closed_by != last.closed_by and (self.on("wait_for_latest") or not last.closed_by):
            since_made = 0.0 if self.on("wait_from_seeing") else now.wall - row.closed_at
            self._closing_seen = now._replace(lease=now.lease - since_made)
        if row.value != last.value:
            self._write_seen = now
        self._last, self._highest_version = row, max(self._highest_version, row.version)
        for id, answer in row.answers:
            self._answered.add(id)
            self._tell(id, answer)

    def _load(self, snapshot: Row) -> None:
        """Load a snapshot. Requests that may have been posted get an unknown outcome."""
        self.world.checker.seen["loads"] += 1
        self._last, self._loaded_at, self._fresh = snapshot, snapshot.n, None
        self._highest_version = max(self._highest_version, snapshot.version)
        self._answered = set()
        self._closing_seen = self._write_seen = self.clocks.now()
        self._time = GroupTime(self.world, self.clocks)
        self._requests = {id: one for id, one in self._requests.items() if not one.may_be_posted}
