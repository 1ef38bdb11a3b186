"""`examples/key_server.c`, built and run as `docs/c-interface.md` says, against three live members."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.docs.documents import ROOT, blocks, commands

pytestmark = pytest.mark.uninstrumented

CLIENT = """
import sys, urllib.error, urllib.request
for key in sys.argv[2:]:
    try:
        answer = urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[1]}/{key}", timeout=20)
    except urllib.error.HTTPError as error:
        answer = error
    print(answer.status, answer.headers["Answered-By"], len(answer.read()))
"""
SERVER = """
import contextlib, ctypes, shlex, socket, sys, threading, time
import key_server
from tenure import Config
from tenure.testing import Cluster

@contextlib.contextmanager
def serving(store, max_age):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=key_server.serve, args=(store, listener.fileno(), max_age))
        server.start()
        try:
            client = [sys.executable, "client.py", str(listener.getsockname()[1])]
            yield lambda *keys: shlex.join([*client, *keys]).encode()
        finally:
            listener.shutdown(socket.SHUT_RD)
            server.join()

without_the_gil, with_the_gil = ctypes.CDLL(None).system, ctypes.PyDLL(None).system
# Without a lease the server would wait for the GIL, so the lease must outlast any stall.
with Cluster(3, config=Config(election_timeout_s=10, stall_limit_s=60)) as cluster:
    follower = cluster.followers[0]
    follower.set_many({"small": b"hello", "large": bytes(100_000)})
    with serving(cluster.leader, 0) as client:
        without_the_gil(client("small") + b" > /dev/null")  # the server has started
        with_the_gil(client("small", "large", "absent"))
    with serving(follower, 0) as client:
        without_the_gil(client("small", "large", "absent"))
    with serving(follower, 60) as client:
        without_the_gil(client("small") + b" > /dev/null")
        with_the_gil(client("small"))
        follower.close()
        without_the_gil(client("small"))
"""
ANSWERS = [
    *("200 memory 5", "200 memory 100000", "404 memory 0"),
    *("200 python 5", "200 python 100000", "404 python 0"),
    *("200 memory 5", "503 python 0"),
]


def follow_the_manual(python: Path, folder: Path) -> None:
    page = blocks("docs/c-interface.md")
    *finding, compiling = commands(page)
    (program,) = [block.text for block in page if block.language == "python"]
    shutil.copy(ROOT / "examples" / "key_server.c", folder)
    (folder / "client.py").write_text(CLIENT)
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    environment["PATH"] = f"{python.parent}:{environment['PATH']}"

    def run(*command: str | Path) -> str:
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run("bash", "-ec", "\n".join([*finding, f"{compiling} -Wall -Werror"]))
    assert run(python, "-W", "error", "-c", program) == "b'hello' memory\n"
    assert run(python, "-W", "error", "-c", SERVER).splitlines() == ANSWERS


@pytest.mark.long
def test_example_server_responds_while_python_holds_the_gil(tmp_path):
    follow_the_manual(Path(sys.executable), tmp_path)


@pytest.mark.long
@pytest.mark.timeout(1800)  # may have to wait for the wheel build
def test_the_example_is_built_against_a_fresh_wheel(installed_python, tmp_path):
    follow_the_manual(installed_python, tmp_path)
