"""Which keys an import must compare again after a replicated command. The servers are simulated."""

import pytest

pytest.importorskip("redis")

from tenure.migration.connection import ErrorReply, Interrupted
from tenure.migration.written_keys import MAX_NAME_BYTES, WrittenKeys

# The flags, and the first key, last key and step, as in COMMAND INFO.
KNOWN = {
    b"SET": ([], 1, 1, 1),
    b"MSET": ([], 1, -1, 2),
    b"BLPOP": ([], 1, -2, 1),
    b"SWAPDB": ([], 0, 0, 0),
    b"SORT": ([b"movablekeys"], 1, 1, 1),
    b"JSON.SET": ([b"module"], 1, 1, 1),
}


class Server:
    def __init__(self, failure=None):
        self.failure, self.asked = failure, []

    def run_once(self, database, commands):
        ((*command, name),) = commands
        assert (database, command) == (0, [b"COMMAND", b"INFO"])
        self.asked.append(name)
        if isinstance(self.failure, Exception):
            raise self.failure
        return [[[name, -1, *KNOWN[name], []] if name in KNOWN else None] if self.failure is None else self.failure]


@pytest.mark.parametrize(
    ("command", "keys"),
    [
        (b"set a 1", b"a"),
        (b"MSET a 1 b 2", b"a b"),
        (b"BLPOP a b 0", b"a b"),
        (b"SORT a STORE b", b"a STORE b"),
        (b"XGROUP CREATE a group 0", b"a"),
        (b"SELECT 1", b""),
        (b"PUBLISH channel text", b""),
        (b"SWAPDB 0 1", None),
        (b"JSON.SET a $ 1", None),
        (b"UNKNOWN a", None),
    ],
)
def test_keys_of_a_command_are_none_if_it_may_change_any(command, keys):
    assert WrittenKeys(Server()).of(command.split()) == (None if keys is None else keys.split())


@pytest.mark.parametrize(("name", "extra", "count"), [(b"SORT", 0, 2), (b"SORT", 1, None), (b"SET", 1, 1)])
def test_large_value_is_not_tracked_as_a_key(name, extra, count):
    keys = WrittenKeys(Server()).of([name, b"a", bytes(MAX_NAME_BYTES + extra)])
    assert (keys and len(keys)) == count


@pytest.mark.parametrize("failure", [Interrupted(), ErrorReply("NOPERM"), [], [None]], ids=repr)
def test_command_is_looked_up_once_on_the_first_server_that_knows_it(failure):
    written = WrittenKeys(*(servers := [Server(failure), Server(), Server()]))
    assert [written.of([b"SET", key, b"1"]) for key in (b"a", b"b")] == [[b"a"], [b"b"]]
    assert [server.asked for server in servers] == [[b"SET"], [b"SET"], []]
