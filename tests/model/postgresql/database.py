"""A minimal model of PostgreSQL: statements are atomic, and the primary key resolves races."""

from .rows import Identity, Post, Reading, Reply, Row, Statement
from .rules import POST
lazy from .world import World


class Database:
    """The current primary server."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.identity = Identity()
        self.clock_offset = 1e9
        self.read_only_until = 0.0
        self.log = [Row(skew=self.clock_offset, reading=Reading(self.clock_offset))]
        self._posts: list[tuple[float, Post]] = []

    def clock(self) -> float:
        return self.world.now + self.clock_offset

    def execute(self, statement: Statement, checked: float | None = None) -> Reply:
        """Run a statement. For a slow commit, `checked` is when the row's time was validated."""
        on, row, clock = self.world.on, statement.row, self.clock()
        position = statement.last.n - self.log[0].n
        known = statement.identity == self.identity
        found = 0 <= position < len(self.log) and (self.log[position].hash == statement.last.hash or not on("hash"))
        is_free = position == len(self.log) - 1 if found else position < -1 and not on("predecessor")
        mistimed, is_read_only = False, self.world.now < self.read_only_until
        if row is not None and known and is_free and not is_read_only:
            lag = (checked or clock) - row.skew - row.time
            mistimed = lag < 0 or (lag > row.slack and on("slack"))
            if not mistimed:
                self._append(row)
        rows = tuple(self.log[position + 1 :]) if found else None
        if rows is not None and known and self.log[-1] is not row and not is_read_only:
            self._posts += [(clock + POST, post) for post in statement.posts if rows or mistimed or post.waits]
        self._posts = [(until, post) for until, post in self._posts if until > clock]
        posts = tuple(post for _, post in self._posts)
        return Reply(rows, self.world.random.choice(self.log), posts, self.identity, clock, mistimed, is_read_only)

    def _append(self, row: Row) -> None:
        self.world.checker.committed(row, self.log[-1])
        self.log.append(row)
        answered = dict(row.answers)
        self._posts = [(until, post) for until, post in self._posts if post.id not in answered]

    def cut(self, kept: int) -> None:
        del self.log[:-kept]

    def end_sessions(self) -> None:
        """Drop all posts: they expire during a move to another server."""
        self._posts = []

    def restart(self) -> None:
        """Restart the server, losing the unlogged posts table."""
        self.identity = self.identity._replace(start=self.identity.start + 1)
        self._posts = []

    def fail_over(self, lost: int) -> None:
        self.restart()
        self.restore(lost, is_seen=True)

    def restore(self, lost: int, *, is_seen: bool) -> None:
        self.identity = self.identity._replace(timeline=self.identity.timeline + is_seen)
        for _ in range(min(lost, len(self.log) - 1)):
            self.world.checker.lost(self.log.pop())
