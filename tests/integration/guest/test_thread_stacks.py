"""Deeply nested input does not crash a process whose threads get small stacks by default, as they do with musl."""

import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

# Imitates musl: threads get 128 KiB unless they ask for more, and `confstr` knows no glibc.
SMALL_STACKS = """
import ctypes, json, os, sys, threading
libc, attributes = ctypes.CDLL(None), ctypes.create_string_buffer(128)
libc.pthread_attr_init(attributes)
libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(128 << 10))
libc.pthread_setattr_default_np(attributes)
os.confstr = lambda name: None
"""
MEMBER = """
import http.client, tenure
from tenure.adapters import dynamodb
from tenure.replicated import Replicated, command

DEEP = "[" * 60_000

class Parser:
    @command(raises=ValueError)
    def parse(self, text):
        return json.loads(text)

def post(address, path, body, headers):
    connection = http.client.HTTPConnection(address)
    connection.request("POST", path, body, {"Content-Type": "application/json"} | headers)
    return connection.getresponse().status

if sys.argv[1] == "command":
    for _ in range(2):
        member = Replicated(Parser, sys.argv[2])
        try:
            member.call(Parser.parse, DEEP)
        except (tenure.TenureError, ValueError):
            print(member.call(Parser.parse, "1"))
        member.close(graceful=False)
elif sys.argv[1] == "admin":
    import tenure.admin
    with tenure.open(sys.argv[2]) as store, tenure.admin.serve(store, "127.0.0.1:0", token="t" * 32) as server:
        print(post(f"127.0.0.1:{server.port}", "/v1/members", DEEP, {"Authorization": "Bearer " + "t" * 32}))
else:
    with tenure.open(sys.argv[2]) as store, dynamodb.serve(store, "127.0.0.1:0") as server:
        headers = {"X-Amz-Target": "DynamoDB_20120810.PutItem"}
        print(post(server.url.removeprefix("http://"), "/", '{"Item": {"a": ' + DEEP, headers))
"""


def run(program, *arguments):
    return subprocess.check_output([sys.executable, "-c", program, *arguments], text=True, timeout=2 * HANG_S).split()


@pytest.mark.parametrize(("way", "output"), [("command", ["1", "1"]), ("admin", ["400"]), ("dynamodb", ["400"])])
def test_member_survives_deeply_nested_json(tmp_path, way, output):
    assert run(SMALL_STACKS + MEMBER, way, tmp_path) == output


@pytest.mark.parametrize("has_gevent", [False, True])
@pytest.mark.parametrize(("chosen", "used"), [(0, 8 << 20), (1 << 20, 1 << 20), (16 << 20, 16 << 20)])
def test_import_sets_the_stack_size_unless_the_program_has_chosen_one(chosen, used, has_gevent):
    program = f"{SMALL_STACKS}threading.stack_size({chosen})\n"
    if has_gevent:
        pytest.importorskip("gevent")
        program += "from gevent import monkey; monkey.patch_all()\n"
    assert run(program + "import tenure; print(threading.stack_size())") == [str(used)]


def test_import_leaves_the_stack_size_alone_with_glibc():
    program = (
        "import os, threading; os.confstr = lambda name: 'glibc 2.36'; import tenure; print(threading.stack_size())"
    )
    assert run(program) == ["0"]
