"""Servers, an operator and a clock that all run in the test's thread, for the tests of an import's decisions.

Only the connections and the replication link are replaced. Each round trip takes a millisecond.
"""

import collections
import io
import math
from types import SimpleNamespace

import pytest

from tenure._api.groups import SLOTS, slot_of
from tenure._redis.encodings.rdb import sealed
from tenure.migration import (
    changed_keys,
    comparison,
    connection,
    copying,
    following,
    holds,
    key_watch,
    mirroring,
    server,
    values,
)
from tenure.migration.connection import ErrorReply, Interrupted
from tenure.migration.decoder import decode_payload
from tenure.migration.dump_file import records
from tenure.migration.encoder import encode
from tenure.migration.unfinished import CHECKPOINT_KEY
from tenure.migration.values import Entry

START_S = 1_800_000_000
ROUND_TRIP_S = 0.001
LONGEST_S = 300
OK = b"OK"
# The first key, the last key and the step, as in COMMAND INFO.
KEY_POSITIONS = dict.fromkeys((b"SET", b"INCR", b"DEL", b"HDEL", b"PEXPIREAT", b"RESTORE"), (1, 1, 1))


class Killed(BaseException):
    """Ends the import's process."""


class World:
    """The clock, the two servers, and the operator, who reads the import's progress and asks for the switch."""

    def __init__(self, monkeypatch):
        self.now_s, self.switch_s, self.notes, self.activities = 0.0, 3.0, [], []
        self._events, self._reactions = [], []
        self.source, self.target = Host(self, "source", is_tenure=False), Host(self, "target", is_tenure=True)
        hosts = {host.url: host for host in (self.source, self.target)}
        time = SimpleNamespace(
            monotonic=lambda: 1000 + self.now_s, sleep=self.pass_time, time_ns=lambda: self.now_ms() * 10**6
        )
        for module in (comparison, connection, copying, following, holds, mirroring, values):
            monkeypatch.setattr(module, "time", time)
        for module in (key_watch, server):
            monkeypatch.setattr(module, "Connection", lambda url, *where: Connection(hosts[url], *where))
        for module in (changed_keys, following):
            monkeypatch.setattr(module, "Replica", lambda url: Link(hosts[url]))
        monkeypatch.setattr(server, "encode", lambda command, database: (database, command))
        monkeypatch.setattr(server, "decode", lambda reply: reply)

    def now_ms(self):
        return START_S * 1000 + round(self.now_s * 1000)

    def at(self, seconds, action, *arguments, **options):
        self._events.append((seconds, lambda: action(*arguments, **options)))
        self._events.sort(key=lambda event: event[0])

    def when(self, text, action, *arguments, **options):
        """Act once, when the import next shows `text`."""
        self._reactions.append((text, lambda: action(*arguments, **options)))

    def pass_time(self, seconds):
        end_s = round(self.now_s + seconds, 6)
        while self._events and self._events[0][0] <= end_s:
            at_s, action = self._events.pop(0)
            self.now_s = max(self.now_s, at_s)
            action()
        self.now_s = end_s
        assert self.now_s < LONGEST_S, "the import never ends"
        self.source.tick()
        self.target.tick()

    def kill(self):
        raise Killed

    def follow(self, *, replace=False, check=True, drop_field_ttls=False, **options):
        """Run `tenure import --follow`."""
        options |= {"replace": replace, "check": check, "drop_field_ttls": drop_field_ttls}
        return following.follow(self.source.url, self.target.url, self, lambda: self.now_s >= self.switch_s, **options)

    def follow_until_killed(self, at_s=1.0, **options):
        self.at(at_s, self.kill)
        with pytest.raises(Killed):
            self.follow(**options)

    def count(self, text):
        """Return how many notes contain `text`."""
        return sum(text in note for note in self.notes)

    def note(self, message):
        self.notes.append(message)
        self._react(message)

    def begin(self, activity, total=None):
        self.activities.append(activity)
        self._react(activity)

    def advance(self, amount):
        pass

    def _react(self, shown):
        for reaction in [reaction for reaction in self._reactions if reaction[0] in shown]:
            self._reactions.remove(reaction)
            reaction[1]()


class Host:
    """A Redis server or a tenure store, with the commands that an import sends. Its groups share one dictionary.

    Attributes:
        keys: the value and the expiry time of each key, by its database and name.
        errors: the error reply to a command, by the command's name or by its name and first argument.
        primary: for a replica, whether its link is "up", "down", or "silent" although it seems to be up.
        lag_s: how long a write takes to reach the import.
        delays_notifications: whether watchers learn of a change only once a client sends DBSIZE or EXISTS.
        received: every command that the import has sent.
    """

    def __init__(self, world, name, *, is_tenure):
        self.world, self.url, self.is_tenure = world, f"redis://{name}", is_tenure
        self.keys, self.libraries, self.errors, self.received, self.info = {}, [], {}, [], {}
        self.redis_version, self.databases, self.groups, self.skew_ms, self.max_bytes = "7.4.0", 16, 1, 0, 1 << 29
        self.versions, self.held, self.lock_requests = [1], [], []
        self.is_up, self.life, self.primary, self.lag_s = True, 1, None, 0.0
        self.stream, self.stream_database, self.backlog_start = [], 0, 0
        self.connections, self._pinged_s, self.delays_notifications, self._delayed = set(), 0.0, False, []

    # ------------------------------------------------------------------------------------------------- what tests do

    def set(self, key, value="1", ttl_s=None, database=0):
        """Write as a client does. `value` is text, or a `Collection`."""
        expiry = b"0" if ttl_s is None else b"%d" % (self.now_ms() + ttl_s * 1000)
        if isinstance(value, str):
            self.do(b"SET", key.encode(), value.encode(), *[b"PXAT", expiry] * bool(ttl_s), database=database)
        else:
            self.do(b"RESTORE", key.encode(), expiry, payload_of(value), b"ABSTTL", b"REPLACE", database=database)

    def do(self, *command, database=0):
        name, *arguments = (word if isinstance(word, bytes) else word.encode() for word in command)
        reply = getattr(self, "_" + name.decode().lower())(database, *arguments)
        if not isinstance(reply, ErrorReply):
            self._replicate(*[[b"SELECT", b"%d" % database]] * (database != self.stream_database), [name, *arguments])
            self.stream_database = database
        return reply

    def damage(self, key, value, database=0):
        """Change or delete a key without telling replicas or watchers."""
        self.keys.pop((database, key.encode()), None)
        if value is not None:
            self.keys[database, key.encode()] = value.encode(), None

    def contents(self):
        """Return the values as text, by "KEY" or "DATABASE:KEY". The checkpoint is left out."""
        return {
            f"{database}:{key.decode()}".removeprefix("0:"): value.decode() if isinstance(value, bytes) else value
            for (database, key), (value, _) in self.keys.items()
            if key != CHECKPOINT_KEY
        }

    def expiry_s(self, key, database=0):
        """Return when a key expires, in seconds since the test began."""
        return round((self.keys[database, key.encode()][1] - self.skew_ms) / 1000 - START_S, 1)

    def dumps(self, key):
        """Return how often the import has read a key."""
        return self.received.count((b"DUMP", key.encode()))

    @property
    def checkpoint(self):
        return self._get(0, CHECKPOINT_KEY)

    def disconnect(self):
        for one in list(self.connections):
            one.cut()

    def stop(self):
        self.is_up = False
        self.disconnect()

    def start(self):
        self.is_up = True

    def restart(self, **contents):
        """Come back with only these keys."""
        self.disconnect()
        self.keys = {(0, key.encode()): (value.encode(), None) for key, value in contents.items()}
        self.is_up, self.life = True, self.life + 1
        self.stream, self.stream_database, self.backlog_start = [], 0, 0

    def lose_backlog(self):
        self.backlog_start = len(self.stream)

    # ------------------------------------------------------------------------------------------------ time and changes

    def now_ms(self):
        return self.world.now_ms() + self.skew_ms

    def tick(self):
        for (database, key), (_, expires_ms) in list(self.keys.items()):
            if expires_ms is not None and expires_ms <= self.now_ms():
                self.do(b"DEL", key, database=database)
        if self.primary == "up" and self.world.now_s >= self._pinged_s + 2:
            self._pinged_s = self.world.now_s
            self._replicate([b"PING"])

    def _replicate(self, *commands):
        self.stream += ((command, self.world.now_s + self.lag_s) for command in commands)

    def _notify(self, key):
        for one in self.connections:
            if one.is_tracking and (key is None or one.sees(key)):
                self._delayed.append((one, [b"message", b"", key and [key]]))
        if not self.delays_notifications:
            self.catch_up()

    def catch_up(self):
        for one, message in self._delayed:
            one.messages.append(message)
        self._delayed.clear()

    def _store(self, database, key, value, expires_ms):
        self.keys[database, key] = value, expires_ms
        self._notify(key)
        return OK

    # -------------------------------------------------------------------------------------------------------- commands

    def _set(self, database, key, value, *ttl):
        return self._store(database, key, value, int(ttl[1]) if ttl else None)

    def _incr(self, database, key):
        value, expires_ms = self.keys.get((database, key), (b"0", None))
        return self._store(database, key, b"%d" % (int(value) + 1), expires_ms)

    def _restore(self, database, key, expiry, payload, *options):
        assert b"ABSTTL" in options
        assert set(options) <= {b"ABSTTL", b"REPLACE"}
        if (database, key) in self.keys and b"REPLACE" not in options:
            return ErrorReply("BUSYKEY Target key name already exists.")
        return self._store(database, key, decode_payload(payload, 0), int(expiry) or None)

    def _pexpireat(self, database, key, expiry):
        return (database, key) in self.keys and self._store(database, key, self.keys[database, key][0], int(expiry))

    def _del(self, database, *keys):
        for key in keys:
            if self.keys.pop((database, key), None):
                self._notify(key)

    def _hdel(self, database, key, field):
        self._notify(key)

    def _flushall(self, database):
        self.keys.clear()
        self._notify(None)

    def _get(self, database, key):
        return self.keys.get((database, key), (None,))[0]

    def _exists(self, database, key):
        return int((database, key) in self.keys)

    def _dump(self, database, key):
        return None if (value := self._get(database, key)) is None else payload_of(value)

    def _pexpiretime(self, database, key):
        return self.keys.get((database, key), (None, -2))[1] or -1

    def _function(self, database, action, *arguments):
        if action == b"LIST":
            return [[b"library_code", code] for code in self.libraries]
        *options, code = arguments
        assert (action, options) in ((b"LOAD", []), (b"LOAD", [b"REPLACE"]))
        others = [other for other in self.libraries if other.splitlines()[0] != code.splitlines()[0]]
        if others != self.libraries and not options:
            return ErrorReply("ERR Library already exists")
        self.libraries = [*others, code]
        return OK

    def _info(self, database, section):
        fields = {
            "redis_version": self.redis_version,
            "server_name": "tenure" if self.is_tenure else "redis",
            "redis_mode": "cluster" if self.groups > 1 else "standalone",
            "cluster_enabled": int(self.groups > 1),
            "run_id": f"run-{self.life}",
            "master_replid": f"history-{self.life}",
            "master_repl_offset": len(self.stream),
        }
        if self.primary is not None:
            fields["master_link_status"] = "down" if self.primary == "down" else "up"
            fields["slave_repl_offset"] = len(self.stream)
        if section not in (b"server", b"replication", b"cluster", b"stats", b"keyspace"):
            return b""
        return "".join(f"{name}:{value}\r\n" for name, value in (fields | self.info).items()).encode()

    def _cluster(self, database, action):
        if self.groups == 1:
            return ErrorReply("ERR This instance has cluster support disabled")
        return [[0, 0, [b"node", number]] for number in range(self.groups)] if action == b"SLOTS" else b""


def payload_of(value):
    return sealed(b"".join(encode(value)))


class Connection:
    """Stands in for the import's connection to a server, or to one of its groups."""

    def __init__(self, host, database=0, node=None):
        host.world.pass_time(ROUND_TRIP_S)
        if not host.is_up:
            raise Interrupted(f"{host.url}: connection refused")
        self.name, self.closed, self.is_tracking, self.messages = host.url, False, False, collections.deque()
        self._host, self._database, self._queued, self._is_cut = host, database, None, False
        self._group = None if node is None else int(node.removeprefix("node:"))
        host.connections.add(self)

    def close(self):
        self.closed = True
        self.cut()

    def cut(self):
        self._is_cut = True
        self._host.connections.discard(self)

    def sees(self, key):
        return self._group in (None, slot_of(key) * self._host.groups // SLOTS)

    def run(self, commands):
        self._host.world.pass_time(ROUND_TRIP_S)
        if self._is_cut:
            self.close()
            raise Interrupted(f"{self.name}: the server closed the connection")
        self._host.received += map(tuple, commands)
        if self.is_tracking:
            self.messages.append([b"pong"])
            return [self.receive()]
        return [self._answer(*command) for command in commands]

    def receive(self):
        return self.messages.popleft()

    def _listed(self, database):
        is_seen = (lambda _: not self._group) if database else self.sees  # other databases are in the first group
        return [key for number, key in self._host.keys if number == database and is_seen(key)]

    def _answer(self, name, *arguments):
        host = self._host
        if self._queued is not None and name != b"EXEC":
            self._queued.append((name, *arguments))
            return b"QUEUED"
        for pattern, error in host.errors.items():
            if pattern.encode().split() in ([name], [name, *arguments[:1]]):
                return ErrorReply(error)
        if name in (b"DBSIZE", b"EXISTS"):
            host.catch_up()
        match name, *arguments:
            case [b"PING" | b"WATCH" | b"UNWATCH" | b"HELLO" | b"CLIENT" | b"MEMORY", *_]:
                return 1
            case [b"SUBSCRIBE", _]:
                self.is_tracking = True
            case [b"MULTI"]:
                self._queued = []
            case [b"EXEC"]:
                queued, self._queued = self._queued, None
                return [self._answer(*command) for command in queued]
            case [b"SELECT", number] if int(number) >= host.databases:
                return ErrorReply("ERR DB index is out of range")
            case [b"SELECT", number]:
                self._database = int(number)
            case _ if self._database >= host.databases:
                pytest.fail(f"{host.url} has no database {self._database}")
            case [b"DBSIZE"]:
                return len(self._listed(self._database))
            case [b"SCAN", b"0", *_]:
                return [b"0", self._listed(self._database)]
            case [b"INFO", b"keyspace"]:
                sizes = {number: len(self._listed(number)) for number, _ in host.keys}
                return b"".join(b"db%d:keys=%d\r\n" % size for size in sizes.items())
            case [b"TIME"]:
                return [host.now_ms() // 1000, host.now_ms() % 1000 * 1000]
            case [b"CONFIG", b"GET", setting]:
                return [setting, host.max_bytes]
            case [b"COMMAND", b"INFO", asked]:
                return [[asked, -1, [], *KEY_POSITIONS.get(asked, (0, 0, 0))]]
            case [b"TENURE.READ", *_]:
                return [host.versions[self._group or 0]]
            case [b"TENURE.JUMP", version]:
                host.versions[self._group or 0] = max(host.versions[self._group or 0], int(version)) + 1
            case [b"TENURE.HOLDERS", first, end]:
                return [[name, 1, 60_000, 0, b""] for name in host.held if first <= name and (name < end or not end)]
            case [b"TENURE.CALL", bytes(request)]:
                host.lock_requests.append(request)
            case [b"TENURE.CALL", (database, command)]:
                self._database = database
                reply, self._database = self._answer(*command), 0
                return reply
            case _:
                return getattr(host, "_" + name.decode().lower())(self._database, *arguments)
        return OK


class Link:
    """Stands in for `Replica`. An offset counts commands, and only a few arrive at a time."""

    def __init__(self, host):
        host.world.pass_time(ROUND_TRIP_S)
        if not host.is_up:
            raise Interrupted(f"{host.url}: connection refused")
        self._host, self._stream, self._end, self.is_tracking = host, host.stream, math.inf, False
        self.offset = self.applied_offset = 0
        host.connections.add(self)

    def cut(self):
        self._end = min(self._end, len(self._stream))
        self._host.connections.discard(self)

    close = stop_receiving = cut

    def request(self, replication_id, offset):
        host = self._host
        self.replication_id = f"history-{host.life}"
        continues = replication_id == self.replication_id and offset >= host.backlog_start
        self.offset = offset if continues else len(self._stream)
        self.applied_offset = offset if continues else 0
        return continues

    def receive_dump(self, progress):
        entries = [Entry(*address, *stored) for address, stored in self._host.keys.items()]
        metadata = {b"repl-stream-db": b"%d" % self._host.stream_database}
        dump = b"".join(records(self._host.libraries, entries, metadata)) + bytes(8)  # without a checksum
        progress.begin("receiving the dump")
        return io.BytesIO(dump)

    def start(self):
        self._position = self.offset

    def commands(self, timeout_s):
        world = self._host.world
        if self._position >= self._end:
            raise Interrupted(f"{self._host.url}: the server closed the replication link")
        waiting = self._stream[self._position : min(self._position + 2, self._end)]
        if not (arrived := [command for command, arrival_s in waiting if arrival_s <= world.now_s]):
            world.pass_time(timeout_s + ROUND_TRIP_S)
        self._position += len(arrived)
        return [(command, offset) for offset, command in enumerate(arrived, self._position - len(arrived) + 1)]
