"""The table's flag `short_reply`, compared with what the commands answer in the fuzzer's seeds, which use them all.

A wrong flag would let one client fill a member's memory with replies. A missing one makes pipelines slow.
"""

from __future__ import annotations

import re
import shlex
from collections import defaultdict

import pytest
from tests.fuzz.command_seeds import SESSIONS

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.table import commands

# Integers, statuses, nils, and strings that hold a number or a stream id, alone or in arrays.
SHORT = re.compile(rb"(?:(?:[:*]-?\d+|\+\w+|\$-1|\$\d+\r\n-?\d[-+.e\d]*)\r\n)+")
# In the seeds, these writes find only numbers or nothing, or have an option that shortens their reply.
WITH_ELEMENTS = """SET k v; SET k v GET; GETEX k; HSET h f v; HGETEX h FIELDS 1 f; RPUSH l a; SORT l ALPHA;
    GEOADD w 15 37 a; GEORADIUS w 15 37 9 km;
    XADD x 1-1 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XCLAIM x g d 0 1-1"""


@pytest.fixture(scope="module")
def flags():
    """The flags of each command whose reply is estimated from its first key."""
    return {row["name"]: row["flags"] for row in commands() if row["first_key"] > 0 and "session" not in row["flags"]}


@pytest.fixture(scope="module")
def replies(flags):
    found = defaultdict(list)
    for session in [*SESSIONS.values(), WITH_ELEMENTS]:
        store = RedisDriver()
        for request in session.split(";"):
            words = [word for word in shlex.split(request) if word != "..."]
            reply = store.call(*map(str.encode, words), now_ms=1000)
            for name in {words[0].lower(), "|".join(words[:2]).lower()} & flags.keys():
                if not reply.startswith(b"-"):
                    found[name].append(reply)
    dump = store.call(b"DUMP", b"l").partition(b"\r\n")[2][:-2]
    found["restore"].append(store.call(b"RESTORE", b"copy", b"0", dump))
    assert flags.keys() - found.keys() == {"object|freq", "object|idletime"}  # the driver records no accesses
    return found


def test_a_command_with_the_flag_returns_nothing_that_is_stored(flags, replies):
    flagged = [(name, reply) for name in flags if "short_reply" in flags[name] for reply in replies[name]]
    assert [(name, reply) for name, reply in flagged if not SHORT.fullmatch(reply)] == []


def test_every_write_that_returns_nothing_stored_has_the_flag(flags, replies):
    others = [name for name in flags if "write" in flags[name] and "short_reply" not in flags[name]]
    assert [name for name in others if all(map(SHORT.fullmatch, replies[name]))] == []
