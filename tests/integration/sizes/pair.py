"""Sends each request to a member and to redis-server, and compares the replies and the keys."""

import random
import reprlib

from tests.harness.waiting import SLOWDOWN, wait_until
from tests.harness.wire import Error, Wire, encode
from tests.integration.migration.data import VIEWS

from .scene import Scene, as_bytes, requests_in
from .templates import FIELD_TTLS

FIELD_COMMANDS = {requests_in(template)[0][1][0].encode() for template in FIELD_TTLS}
OUTAGES = (b"TRYAGAIN", b"UNKNOWN", b"CLUSTERDOWN", b"BUSY ")
MAX_SUBSCRIBED = 10_000
QUOTED_BYTES = 100  # errors quote only the beginning of a long argument
short = reprlib.Repr()
short.maxother, short.maxlist, short.maxtuple, short.maxlevel = 160, 10, 10, 4


class Full(Exception):
    """The member rejected a request at its memory limit, so it was not sent to redis-server."""


class ScriptEnded(Exception):
    """A script hit its time limit, which can happen with large inputs in an instrumented build."""


def check_equal(ours, theirs, what) -> None:
    """Assert equality, but show only the first difference, because the values can be megabytes."""
    if ours == theirs:
        return
    if isinstance(ours, list | tuple) and isinstance(theirs, list | tuple) and len(ours) == len(theirs):
        for one, other in zip(ours, theirs, strict=True):
            check_equal(one, other, what)
    raise AssertionError(f"{short.repr(what)}\n  found    {short.repr(ours)}\n  expected {short.repr(theirs)}")


def comparable(reply, mark, name):
    if isinstance(reply, Error):
        return "error", reply.split()[0] if mark == "?" else reply[:QUOTED_BYTES]
    if mark == "?":
        return "no error"
    if not mark or not isinstance(reply, list):
        return reply
    if name.endswith(b"SCAN"):
        return reply[0], comparable(reply[1], mark, b"")
    return sorted(reply if mark == "~" else zip(reply[::2], reply[1::2], strict=True))


def ask(wire, words):
    reply = wire.call(*words)
    if words[0].endswith(b"SUBSCRIBE") and not isinstance(reply, Error):
        return [reply, *(wire.reply() for _ in words[2:])]
    return reply


def ask_all(wire, requests):
    """Send the requests in pipelines small enough to fit in the socket buffers."""
    replies, waiting, size = [], [], 0
    for number, request in enumerate(requests, 1):
        waiting.append(encode(*request))
        size += len(waiting[-1])
        if size > 30_000 or number == len(requests):
            wire.send(b"".join(waiting))
            replies += [wire.reply() for _ in waiting]
            waiting, size = [], 0
    return replies


def contents(wire):
    """Return (key, value, has TTL) for each key. HyperLogLogs are compared by count, since encodings may differ."""
    keys = sorted(wire.call("KEYS", "*"))
    types = dict(zip(keys, map(bytes, ask_all(wire, [("TYPE", key) for key in keys])), strict=True))
    keys = [key for key in keys if types[key] != b"none"]  # a hash is listed until its last expired field is removed
    views = [VIEWS[types[key]] for key in keys]
    values = ask_all(wire, [request(key) for key, (request, _) in zip(keys, views, strict=True)])
    ttls = ask_all(wire, [("TTL", key) for key in keys])
    return [
        (key, wire.call("PFCOUNT", key, key) if value[:4] == b"HYLL" else view(value), ttl > 0)
        for key, (_, view), value, ttl in zip(keys, views, values, ttls, strict=True)
    ]


def without_field_ttls(words, reply):
    """Return a Redis 7.0 request that sets or deletes the same fields as this field-TTL request did."""
    name, key, fields = words[0], words[1], words[words.index(b"FIELDS") + 2 :]
    if name == b"HSETEX":
        return ["HSET", key, *fields] if reply else ["PING"]
    return ["HDEL", key, *(field for field, one in zip(fields, reply, strict=True) if name == b"HGETDEL" or one == 2)]


def wait_ms(wire, duration_ms):
    """Wait for `duration_ms` by the server's clock."""

    def now_us():
        seconds, microseconds = wire.call("TIME")
        return int(seconds) * 10**6 + int(microseconds)

    until_us = now_us() + 1000 * duration_ms
    wait_until(lambda: now_us() >= until_us)


class Pair:
    def __init__(self, ours: Wire, theirs: Wire, rng: random.Random, leader: Wire | None = None) -> None:
        self.ours, self.theirs, self.rng, self.leader = ours, theirs, rng, leader or ours
        self.has_field_ttls = theirs.call("COMMAND", "INFO", "HSETEX") != [None]

    def call(self, *arguments, mark=""):
        words = [as_bytes(word) for word in arguments]
        name = words[0]
        if name.endswith(b"SUBSCRIBE"):
            del words[MAX_SUBSCRIBED + 1 :]
        reply = ask(self.ours, words)
        first = reply[0] if name == b"EXEC" and isinstance(reply, list) else reply
        if isinstance(first, Error):
            if b"OOM command not allowed" in first:
                raise Full
            if first.startswith(b"ERR Script ran for too long"):
                assert SLOWDOWN > 1, "a script reached its time limit"
                raise ScriptEnded
            assert not first.startswith(OUTAGES), short.repr((words, reply))
        if name in FIELD_COMMANDS and not self.has_field_ttls:
            if not isinstance(reply, Error):
                self.theirs.call(*without_field_ttls(words, reply))
        elif name == b"SPOP" and reply not in (None, []) and not isinstance(reply, Error):
            popped, wanted = (reply, int(words[2])) if words[2:] else ([reply], 1)
            expected = min(wanted, self.theirs.call("SCARD", words[1]))
            check_equal([len(popped), self.theirs.call("SREM", words[1], *popped)], [expected] * 2, words)
        elif mark != "!":
            check_equal(comparable(reply, mark, name), comparable(ask(self.theirs, words), mark, name), words)
        return reply

    def from_either(self, *words):
        """Return a dump from a randomly chosen server. Redis 7.0 cannot read our dumps of hashes with field TTLs."""
        dump = self.rng.choice([self.ours, self.theirs]).call(*words)
        return self.theirs.call(*words) if dump and dump[-10] > 10 else dump

    def expire_some(self, scene: Scene) -> None:
        """Expire one of the scenario's keys, or some fields of a hash."""
        key, type = self.rng.choice(list(scene.filled.items()))
        if type == "hash" and self.rng.random() < 0.8 and (fields := list(dict.fromkeys(scene.some_members()))):
            self.call("HPEXPIRE", key, 1, "FIELDS", len(fields), *fields, mark="!")
            self.theirs.call("HDEL", key, *fields)
        else:
            self.call("PEXPIRE", key, 1, mark="!")
            self.theirs.call("DEL", key)
        wait_ms(self.leader, 2)  # expiry follows the leader's clock

    def play(self, scene: Scene, template: str) -> None:
        """Run a template. Sometimes expires keys around it, or replaces an argument with a long string."""
        requests = [(mark, scene.expand(parts)) for mark, parts in requests_in(template)]
        mark, words = requests[0]
        if len(requests) == 1 and len(words) > 1 and self.rng.random() < 0.12:
            words[self.rng.randrange(1, len(words))] = b"_" + scene.name()
            requests = [("!" if mark == "!" else "?", words)]
        chance = 0.3 if "hash" in scene.filled.values() else 0.08 if scene.filled else 0
        if self.rng.random() < chance:
            self.expire_some(scene)
        for mark, words in requests:
            self.call(*words, mark=mark)
        if len(requests) == 1 and self.rng.random() < chance:
            self.expire_some(scene)
