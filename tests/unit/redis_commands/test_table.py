"""The command table. Its metadata is compared with Redis, since clients use it for routing and retries."""

import subprocess
import sys

from tests.harness.waiting import HANG_S
from tests.unit.redis_commands.command_table import declared, parsed, rows

from tenure._redis.table import commands

lazy from .comparison import RealServer


def test_command_metadata_matches_redis(real_server: RealServer):
    real_server.client.call(b"HELLO", b"2")
    theirs, ours = rows(parsed(real_server.client.call(b"COMMAND"))[0]), declared(newer=False)
    assert ours == {name: theirs.get(name) for name in ours}
    families = ("hash", "list", "set", "sorted-set", "string", "bitmap", "stream", "hyperloglog", "geo")
    assert {row["group"] for row in commands()} >= set(families)


def test_starting_a_redis_server_does_not_change_the_table_under_a_running_member(tmp_path):
    """A new row moves the others, so the first member could look up one command and run another."""
    program = """if True:
        import sys, tenure
        from tenure._redis.table import commands

        with tenure.open(sys.argv[1] + "/plain"):
            print(len(commands()))
            with tenure.open(sys.argv[1] + "/server", redis="127.0.0.1:0"):
                print(len(commands()))
    """
    before, after = subprocess.check_output([sys.executable, "-c", program, tmp_path], timeout=HANG_S).split()
    assert before == after
