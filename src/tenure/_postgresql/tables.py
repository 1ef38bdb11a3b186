"""`Tables`: the SQL statements of one store. `schema.sql` defines the tables and functions that they use.

Each process (*instance*) replays the `log` table, and may *offer* the next row by trying to append it. The first
instance to commit wins. A *post* is a pending request in the `posts` table, which any instance may execute. A post that
is waiting for a lock has the hash of the lock's name as its *topic*; other posts have topic 0. Rule numbers refer to
docs/internals/design/0020-postgresql.md.

Only numbers, base64 and the validated name of the schema are interpolated into a statement, and never stored values.
"""

import copy
from binascii import a2b_base64, b2a_base64
from importlib import resources
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator

from tenure._postgresql.address import schema_of
from tenure._postgresql.connection import Hidden
from tenure._postgresql.errors import (
    LOCK_NOT_AVAILABLE,
    MISSING_OBJECT_STATES,
    QUERY_CANCELED,
    UNDEFINED_FUNCTION,
    ServerError,
    translate_unsupported,
)
from tenure._postgresql.rows import Post, Server
from tenure._postgresql.session import GrowingTimeout, Session
lazy from tenure._postgresql.address import Address
lazy from tenure._postgresql.rows import Row
lazy from tenure._postgresql.session import Run

REVISION = 2  # revision of the functions in `schema.sql`
KEPT_MS = 60_000  # log rows are kept at least this long, so that a lagging instance need not reload the whole store
TRIM_BATCH_ROWS = 5000  # maximum number of rows deleted per statement
WRITE_PREAMBLE = b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"
# Our multi-table statements use a short lock timeout, so a deadlock aborts our statement and not an administrator's.
SET_LOCK_TIMEOUT = b"SET LOCAL lock_timeout = 500;"
# Waiting for a standby could hang.
MAINTENANCE_PREAMBLE = WRITE_PREAMBLE + SET_LOCK_TIMEOUT + b"SET LOCAL synchronous_commit = local;"
MAINTENANCE_SETTINGS = ((b"lock_timeout", b"500"), (b"synchronous_commit", b"local"))  # the same, for `Hidden`
FROM_ARGUMENTS = b" FROM string_to_array(current_setting('tenure.arguments'), '|') AS a"
EXCHANGE_SQL = (
    b"SELECT @.exchange_1(a[1]::bigint, a[2], a[3], a[4]::bigint, a[5]::bigint, a[6], a[7], a[8]::bigint,"
    b" a[9]::bigint[], a[10]::bigint[], a[11]::bigint[], a[12], a[13]::int)" + FROM_ARGUMENTS
)
ADD_PIECE_SQL = (
    b"INSERT INTO @.pieces SELECT a[1]::bigint, a[2]::int, a[3]::bigint, decode(a[4], 'base64')" + FROM_ARGUMENTS
)
INSPECTION_SQL = (
    b"SELECT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = log), log IS NOT NULL,"
    b" EXISTS (SELECT FROM pg_index WHERE indrelid = log AND indisprimary),"
    b" has_table_privilege(log, 'INSERT') AND current_setting('transaction_read_only') = 'off',"
    b" coalesce(substring(prosrc FROM 'revision ([0-9]+)')::int, 1) < %d,"
    b" pg_has_role(proowner, 'USAGE') AND has_schema_privilege(pronamespace, 'CREATE'), strpos(prosrc, '@.log') = 0,"
    b" current_setting('transaction_read_only') = 'on'"
    b" FROM to_regclass('@.log') AS log LEFT JOIN pg_proc ON pg_proc.oid = to_regproc('@.exchange_1')" % REVISION
)
# Located up front, because the lookup imports modules, which is unsafe on the background thread (see `fork_gate`).
SCHEMA_FILE = resources.files(__package__).joinpath("schema.sql")


def script(name: str, role: str | None = None) -> str:
    """Return the SQL that creates or upgrades a store, and grants `role` (if given) the privileges to use it."""
    plain = schema_of(name)
    text = SCHEMA_FILE.read_text()
    text = text.replace("{schema}", f'"{plain}"').replace("{name}", plain).replace("{revision}", str(REVISION))
    if role is not None:
        quoted = '"' + role.replace('"', '""') + '"'
        text += f'GRANT USAGE ON SCHEMA "{plain}" TO {quoted};\n'
        text += f'GRANT SELECT, INSERT, DELETE ON ALL TABLES IN SCHEMA "{plain}" TO {quoted};\n'
        text += f'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA "{plain}" TO {quoted};\n'
    return text


def encode_base64(data: bytes) -> bytes:
    return b2a_base64(data, newline=False)


def join_numbers(numbers: Iterable[int]) -> bytes:
    return b",".join([b"%d" % number for number in numbers])


class Offer(NamedTuple):
    """A row to append and requests to post: the arguments of the SQL function `exchange_1` in `schema.sql`.

    Attributes:
        posts: (topic, post) pairs.
        row: the decoded form of `body`.
        body: the encoded row; empty if no row is offered.
    """

    body: bytes = b""
    hash: bytes = b""
    from_ms: int = 0
    to_ms: int = 0
    answered: Collection[int] = ()
    topics: Collection[int] = ()
    heeded: Collection[int] = ()
    posts: Collection[tuple[int, Post]] = ()
    rivals: int = 1 << 30
    row: Row | None = None

    def carried(self) -> Collection[int]:
        """The ids of the requests that the row answers."""
        return () if self.row is None else self.row.answers

    def requests(self) -> set[int]:
        """The ids of all requests that the offer answers or posts."""
        return {*self.carried(), *(post.id for _, post in self.posts)}


class Reply(NamedTuple):
    """The parsed result of the SQL function `tail_1` or `exchange_1`.

    Attributes:
        offer_outcome: what happened to the offered row:
            - none: no append was attempted.
            - won: the row was committed.
            - crowded: the row was committed, but some posts did not fit into the reply.
            - beaten: another instance appended first.
            - mistimed: the row's timestamp was out of range.
            - held: there are waiting posts that must be answered first.
            - outnumbered: the row lost, and this instance should let others append the next one.
        outcome: the result of reading the log:
            - end: the reply reaches the end of the log.
            - more: there are more rows to fetch.
            - cut: the instance's last row has been trimmed.
            - lost: the instance's last row is missing or different.
            - standby: the server is not a primary.
    """

    offer_outcome: bytes
    posted: bytes
    outcome: bytes
    clock_ms: int
    identity: bytes
    tail: bytes

    @property
    def has_won(self) -> bool:
        """Whether the offered row is committed."""
        return self.offer_outcome in {b"won", b"crowded"}

    @property
    def has_lost(self) -> bool:
        """Whether the offered row was refused. In that case, the database has stored all of the offer's posts."""
        return self.offer_outcome != b"none" and not self.has_won

    def bodies(self) -> Iterator[bytes]:
        """Yield the encoded rows that follow the instance's last row."""
        data, offset = a2b_base64(self.tail), 0
        while offset < len(data):
            start, offset = offset + 4, offset + 4 + int.from_bytes(data[offset : offset + 4])
            yield data[start:offset]

    def posts(self) -> list[Post]:
        """Return the other instances' posts, skipping any whose format is too new."""
        return [post for encoded in self.posted.split(b",") if encoded and (post := Post.decode(a2b_base64(encoded)))]


class Snapshot(NamedTuple):
    """The metadata of a snapshot taken at log row `number`. `pieces` is the number of chunks that hold its data."""

    number: int
    hash: bytes
    id: int
    pieces: int
    summary: bytes


class Findings(NamedTuple):
    """What PostgreSQL's system catalog says about a store's schema.

    Attributes:
        is_standby: the server is a standby, or a logical subscriber of the log.
        is_outdated: the SQL functions are from an earlier revision.
        is_owner: this role may replace the functions.
        is_renamed: the functions refer to a different schema name.
        is_read_only: the session rejects writes, regardless of the role's permissions.
    """

    is_standby: bool
    exists: bool
    has_key: bool
    is_writable: bool
    is_outdated: bool
    is_owner: bool
    is_renamed: bool
    is_read_only: bool


class Tables:
    """Runs the statements of one store, for one task at a time. Failures raise `ServerError`."""

    def __init__(self, address: Address, check_connection: Callable[[Tables], Awaitable[None]] | None = None) -> None:
        """`check_connection` checks a new connection, passed as a `Tables`, and raises `ServerError` to reject it."""
        self.session = Session(address, check_connection and (lambda run: check_connection(self._over(run))))
        self._run: Run = self.session.row
        self._address = address
        self._schema = b'"%b"' % address.schema.encode()
        self._bulk_timeout = GrowingTimeout()  # for statements that transfer or delete a lot of data

    async def move_to_writable(self, check_connection: Callable[[Tables], Awaitable[None]]) -> None:
        """Reconnect to a writable host that `check_connection` accepts.

        Safe to call while another task runs statements.
        """
        await self.session.move_to_writable(lambda run: check_connection(self._over(run)))

    def _over(self, run: Run) -> Tables:
        tables = copy.copy(self)
        tables._run = run
        return tables

    @property
    def statements(self) -> int:
        """The number of statements sent."""
        return self.session.statements

    async def _fetch_row(self, text: bytes, growth: GrowingTimeout | None = None) -> list[bytes]:
        """Run a statement in which `@` stands for the schema, and return the fields of its first row."""
        return await self._run(text.replace(b"@", self._schema), growth)

    # --------------------------------------------------------------------------------------------------------- the log

    async def tail(self, after: int, row_hash: bytes) -> Reply:
        """Fetch the log's rows after row number `after`, which must have the hash `row_hash`."""
        (text,) = await self._fetch_row(b"SELECT @.tail_1(%d,'%b')" % (after, encode_base64(row_hash)))
        outcome, clock_ms, identity, tail = text.split(b" ")
        return Reply(b"none", b"", outcome, int(clock_ms), identity, tail)

    async def exchange(self, after: int, row_hash: bytes, server: Server, author: int, offer: Offer) -> Reply:
        """Append the offered row if `after` is still the last row, store the posts, and fetch any newer rows."""
        posts = b",".join([
            b"%d %d %d %b" % (topic, post.arrived_ms, post.id, encode_base64(post.encode()))
            for topic, post in sorted(offer.posts, reverse=True)  # `exchange_1` expects the highest topic first
        ])  # fmt: skip
        arguments = (
            after, encode_base64(row_hash), server.identity, offer.from_ms, offer.to_ms, encode_base64(offer.hash),
            encode_base64(offer.body), ~author, join_numbers(offer.answered), join_numbers(offer.topics),
            join_numbers(offer.heeded), posts, offer.rivals,
        )  # fmt: skip
        joined = b"%d|%b|%b|%d|%d|%b|%b|%d|{%b}|{%b}|{%b}|%b|%d" % arguments
        (text,) = await self._run(Hidden(EXCHANGE_SQL.replace(b"@", self._schema), joined), None)
        offer_outcome, posted, outcome, clock_ms, identity, tail = text.split(b" ")
        return Reply(offer_outcome, posted, outcome, int(clock_ms), identity, tail)

    # ------------------------------------------------------------------------------------------------------ the server

    async def inspect(self) -> Findings:
        """Look up the store in the system catalog. This needs no table privileges and never waits for a lock."""
        with translate_unsupported(MISSING_OBJECT_STATES):
            return Findings(*(field == b"t" for field in await self._fetch_row(INSPECTION_SQL)))

    async def contents(self) -> tuple[bool, bool]:
        """Return whether the store has a snapshot, and whether it has the marker row that detects restores.

        A schema-only copy of the database has neither. The snapshot is also missing during a restore, which fills the
        `snapshots` table last. Dumps from older versions of tenure have no marker.
        """
        text = b"SELECT EXISTS (SELECT FROM @.snapshots), EXISTS (SELECT FROM @.pieces WHERE id = -1)"
        has_snapshot, has_marker = await self._fetch_row(SET_LOCK_TIMEOUT + text)
        return has_snapshot == b"t", has_marker == b"t"

    async def is_unused(self) -> bool:
        """Whether the log table has never had a row.

        An emptied table counts as used: TRUNCATE gives it a new file, and DELETE leaves pages in its index.
        """
        (is_unused,) = await self._fetch_row(
            SET_LOCK_TIMEOUT + b"SELECT pg_relation_filenode(log) = log::oid"
            b" AND pg_indexes_size(log) <= current_setting('block_size')::int FROM to_regclass('@.log') AS log"
        )
        return is_unused == b"t"

    async def install(self) -> None:
        """Create or upgrade the store, unless another instance does so first (rule 23)."""
        with translate_unsupported({UNDEFINED_FUNCTION}):
            await self.session.row(WRITE_PREAMBLE + script(self._address.name).encode(), self._bulk_timeout)

    async def drop(self) -> None:
        """Delete the store with all its data."""
        await self._fetch_row(b"DROP SCHEMA @ CASCADE", self._bulk_timeout)

    async def server(self) -> Server:
        """Return the server's identity. `system` and `timeline` are 0 if a managed service hides them."""
        try:
            identity, system, timeline = await self._fetch_row(
                b"SELECT @.identity(), system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8)"
                b" FROM pg_control_system()"
            )
        except ServerError as error:
            if error.state in {None, LOCK_NOT_AVAILABLE, QUERY_CANCELED}:
                raise
            (identity,), system, timeline = await self._fetch_row(b"SELECT @.identity()"), b"0", b"0"
        started_us, table = identity.split(b"/")
        return Server(int(started_us), int(table), int(system), int(timeline, 16))

    async def clock_ms(self) -> int:
        """Read the database's clock."""
        return int((await self._fetch_row(b"SELECT @.clock_ms()"))[0])

    async def size(self) -> tuple[int, int]:
        """Return the number of rows in the log, and the store's size in bytes on the server's disk."""
        rows, size = await self._fetch_row(
            SET_LOCK_TIMEOUT + b"SELECT (SELECT coalesce(max(n) - min(n) + 1, 0) FROM @.log),"
            b" sum(pg_total_relation_size('@.' || name))"
            b" FROM unnest('{log,pieces,snapshots,posts}'::text[]) AS name"
        )
        return int(rows), int(size)

    # ------------------------------------------------------------------------------------------------------- snapshots

    async def newest_snapshot(self) -> Snapshot:
        """Return the latest snapshot's metadata. Raises `ServerError` if there is none, as during a restore."""
        fields = await self._fetch_row(
            SET_LOCK_TIMEOUT + b"SELECT n, encode(hash, 'base64'), id, pieces, encode(summary, 'base64')"
            b" FROM @.snapshots JOIN @.log USING (n) ORDER BY n DESC LIMIT 1"
        )
        if not fields:
            raise ServerError(
                "the store has no snapshot: if a restore is in progress, wait for it to finish; "
                "otherwise restore all of the store's tables"
            )
        number, row_hash, snapshot_id, pieces, summary = fields
        return Snapshot(int(number), a2b_base64(row_hash), int(snapshot_id), int(pieces), a2b_base64(summary))

    async def piece(self, snapshot: Snapshot, number: int) -> bytes:
        """Read one chunk of a snapshot's dump."""
        text = b"SELECT encode(body, 'base64') FROM @.pieces WHERE id = %d AND piece = %d" % (snapshot.id, number)
        if not (fields := await self._fetch_row(text, self._bulk_timeout)):
            raise ServerError(
                "a chunk of the newest snapshot is missing: if this persists, restore all of the store's tables"
            )
        return a2b_base64(fields[0])

    async def add_piece(self, snapshot: Snapshot, piece: bytes) -> Snapshot:
        """Write the next chunk, and return `snapshot` with its chunk count incremented."""
        arguments = b"%d|%d|%d|%b" % (snapshot.id, snapshot.pieces, snapshot.number, encode_base64(piece))
        statement = Hidden(ADD_PIECE_SQL.replace(b"@", self._schema), arguments, MAINTENANCE_SETTINGS)
        await self._run(statement, self._bulk_timeout)
        return snapshot._replace(pieces=snapshot.pieces + 1)

    async def add_snapshot(self, snapshot: Snapshot) -> None:
        """Register a finished snapshot, provided that its log row and all its chunks still exist."""
        await self._fetch_row(MAINTENANCE_PREAMBLE + insert_snapshot_sql(snapshot), self._bulk_timeout)

    async def install_initial_snapshot(self, snapshot: Snapshot) -> None:
        """Replace an unused store's empty initial state with `snapshot`, as row 1 of the log."""
        values = b"1, decode('%b', 'base64'), ''" % encode_base64(snapshot.hash)
        await self._fetch_row(
            WRITE_PREAMBLE + b"SET LOCAL synchronous_commit = on; INSERT INTO @.log VALUES (%b);" % values
            + insert_snapshot_sql(snapshot)
            + b"; SELECT 1 / count(*) FROM @.snapshots WHERE id = %d;" % snapshot.id  # roll back if it is missing
            + b"DELETE FROM @.snapshots WHERE n = 0; DELETE FROM @.log WHERE n = 0",
            self._bulk_timeout,
        )  # fmt: skip

    # ----------------------------------------------------------------------------------------------------- maintenance

    async def drop_old_snapshots(self) -> None:
        """Delete the snapshots and chunks that are no longer needed (rule 22).

        Each deletion computes its own bounds, since the server may change between two statements.
        """
        await self._fetch_row(
            MAINTENANCE_PREAMBLE
            + b"DELETE FROM @.snapshots WHERE n < (SELECT n FROM @.snapshots ORDER BY n DESC OFFSET 1 LIMIT 1)"
            b" AND n < (SELECT max(n) FROM @.snapshots WHERE abs(@.clock_ms() - made_ms) >= %d);"
            b"DELETE FROM @.pieces WHERE n < (SELECT max(n) FROM @.snapshots)"
            b" AND id NOT IN (SELECT id FROM @.snapshots)" % KEPT_MS,
            self._bulk_timeout,
        )

    async def trim_log(self) -> bool:
        """Delete a batch of log rows that precede the oldest snapshot. Returns whether more may remain."""
        (count,) = await self._fetch_row(
            MAINTENANCE_PREAMBLE + b"WITH gone AS (DELETE FROM @.log WHERE n < (SELECT min(n) FROM @.snapshots)"
            b" AND n < (SELECT min(n) + %d FROM @.log) RETURNING 1) SELECT count(*) FROM gone" % TRIM_BATCH_ROWS,
            self._bulk_timeout,
        )
        return int(count) == TRIM_BATCH_ROWS

    async def drop_posts(self, from_ms: int, to_ms: int) -> None:
        """Delete the posts that expired between `from_ms` and `to_ms` (database time)."""
        await self._fetch_row(
            WRITE_PREAMBLE + b"DELETE FROM @.posts WHERE until_ms BETWEEN %d AND %d" % (from_ms, to_ms),
            self._bulk_timeout,
        )


def insert_snapshot_sql(snapshot: Snapshot) -> bytes:
    return (
        b"INSERT INTO @.snapshots SELECT n, %d, %d, @.clock_ms(), decode('%b', 'base64') FROM @.log"
        b" WHERE n = %d AND hash = decode('%b', 'base64') AND (SELECT count(*) FROM @.pieces WHERE id = %d) = %d"
        b" ON CONFLICT (n) DO NOTHING"
    ) % (snapshot.id, snapshot.pieces, encode_base64(snapshot.summary), snapshot.number, encode_base64(snapshot.hash),
         snapshot.id, snapshot.pieces)  # fmt: skip
