"""Checks each command's `short_reply` flag against its replies to the fuzzer's seed inputs.

A wrong flag would let one client fill a member's memory with replies. A missing one makes pipelines slow.
"""

import re
import shlex
from collections import defaultdict

import pytest
from tests.fuzz.command_seeds import SESSIONS

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.table import commands

# Integers, statuses, nils, and strings that hold a number or a stream id, alone or in arrays.
SHORT = re.compile(rb"(?:(?:[:*]-?\d+|\+\w+|\$-1|\$\d+\r\n-?\d[-+.e\d]*)\r\n)+")
# Extra cases for writes that can return stored data, but never do so for the seed inputs.
WITH_ELEMENTS = """SET k v; SET k v GET; GETEX k; HSET h f v; HGETEX h FIELDS 1 f; RPUSH l a; SORT l ALPHA;
    GEOADD w 15 37 a; GEORADIUS w 15 37 9 km;
    XADD x 1-1 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XCLAIM x g d 0 1-1"""


@pytest.fixture(scope="module")
def flags():
    """The flags of commands whose reply size is estimated from their first key."""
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


def test_short_reply_commands_never_return_stored_data(flags, replies):
    flagged = [(name, reply) for name in flags if "short_reply" in flags[name] for reply in replies[name]]
    assert [(name, reply) for name, reply in flagged if not SHORT.fullmatch(reply)] == []


def test_writes_that_return_no_stored_data_are_flagged_short_reply(flags, replies):
    others = [name for name in flags if "write" in flags[name] and "short_reply" not in flags[name]]
    assert [name for name in others if all(map(SHORT.fullmatch, replies[name]))] == []
