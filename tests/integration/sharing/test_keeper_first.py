"""A keeper process runs the member from the start, and outlives workers while their server runs (rules 18, 19)."""

import dataclasses
import os
import signal
import socket
import sys
import urllib.request

import pytest
from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.processes import Process
from tests.harness.timing import NO_ELECTIONS, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.keeper_servers import OPEN, SERVER
from tests.integration.sharing.workers import keepers

import tenure
from tenure.engine import State
from tenure.errors import InvalidArgument

APPLICATION = """
import os
import tenure

store = tenure.open("data", shared=True)

def answer():
    return b"%d %d %d" % (store.increment("n"), os.getpid(), store.holder_pid)

def wsgi(environment, respond):
    respond("200 OK", [])
    return [answer()]

async def asgi(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": answer()})
"""


def is_free(directory):
    return not keepers(directory)


def test_keeper_survives_the_process_that_started_it(worker, directory):
    first = worker(SERVER)
    keeper = first.do(OPEN)
    assert keepers(directory) == [keeper]
    with tenure.open(directory, shared=True, keeper=False) as store:
        os.kill(first.do("os.getpid()"), signal.SIGKILL)
        assert (store.increment("n"), store.holder_pid) == (1, keeper)


@pytest.mark.parametrize("imports", ["pass", "import uvicorn._subprocess, uvicorn.main", "import gunicorn.arbiter"])
def test_h50_no_keeper_is_started_outside_a_server_worker(worker, directory, imports):
    pytest.importorskip("gunicorn")
    pytest.importorskip("uvicorn")
    one = worker()
    assert one.do(f"{imports}; store = tenure.open(directory, shared=True); store.holder_pid") == one.pid
    one.do("store.close()")
    tenure.open(directory).close()


@pytest.mark.parametrize("arguments", [{"keeper": True}, {"keeper": "no", "shared": True}])
def test_invalid_keeper_argument_is_rejected(directory, arguments):
    with pytest.raises(InvalidArgument, match="keeper: "):
        tenure.open(directory, **arguments)


def test_h49_keeper_startup_errors_propagate_and_frozen_apps_use_no_keeper(worker):
    one = worker(SERVER)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        call = f"tenure.open(directory, shared=True, keeper=True, redis='127.0.0.1:{taken.getsockname()[1]}')"
        assert one.do(call).startswith("AddressUnavailable")
    assert one.do(f"sys.frozen = True; {OPEN} == os.getpid()")


def test_worker_that_holds_the_member_says_why_there_is_no_keeper(directory, monkeypatch, caplog):
    monkeypatch.setattr("sys.frozen", True, raising=False)
    with tenure.open(directory, shared=True, keeper=True):
        wait_until(lambda: "is not a Python interpreter" in caplog.text)
    assert caplog.text.count("no keeper could be started") == 1


@pytest.mark.parametrize("ending", ["server", "SIGTERM", "time"])
def test_h53_idle_keeper_exits_on_server_exit_sigterm_or_timeout(worker, directory, tmp_path, ending):
    first = worker(SERVER)
    if ending == "time":
        (tmp_path / "sitecustomize.py").write_text(
            f"import os, time\nclock, later = time.clock_gettime, {str(tmp_path / 'later')!r}\n"
            "time.clock_gettime = lambda c: clock(c) + 3600 * (c == time.CLOCK_MONOTONIC and os.path.exists(later))\n"
        )
        first.do(f"sys.path.insert(0, {str(tmp_path)!r})")
    keeper = first.do(OPEN)
    first.do("store.close()")
    assert keepers(directory) == [keeper]
    with tenure.open(directory, shared=True) as store:
        store["kept"] = b"1"
    assert keepers(directory) == [keeper]
    {
        "server": first.kill,
        "SIGTERM": lambda: os.kill(keeper, signal.SIGTERM),
        "time": (tmp_path / "later").touch,
    }[ending]()
    wait_until(lambda: is_free(directory), timeout_s=25)  # shorter than the keeper's idle timeout
    with tenure.open(directory) as store:
        assert store["kept"] == b"1"


def test_h53_idle_keeper_applies_new_settings(worker):
    one = worker(SERVER)
    one.do(OPEN)
    one.do("store.close(); store = tenure.open(directory, shared=True, keeper=True, redis='127.0.0.1:0')")
    wait_until(lambda: one.do("store.engine.redis_address"))


def test_replacement_keeper_also_outlives_its_workers(worker, directory):
    one = worker(SERVER)
    os.kill(first := one.do(OPEN), signal.SIGKILL)
    second = wait_until(lambda: (pid := one.do("store.increment('n'); store.holder_pid")) != first and pid)
    one.do("store.close()")
    assert keepers(directory) == [second]


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("reason", ["vars(os).pop('pidfd_open', None)", "os.getppid = lambda: 0"])
def test_keeper_exits_with_the_last_worker_if_pidfd_is_unavailable(worker, directory, reason):
    one = worker(SERVER)
    one.do(f"{reason}; {OPEN}")
    one.do("store.close(); tenure.open(directory).close()")
    wait_until(lambda: is_free(directory))


@pytest.mark.parametrize("leads", [True, False])
def test_h52_idle_keeper_gives_up_leadership_and_read_grants(worker, tmp_path, directory, leads):
    config = dataclasses.replace(NO_ELECTIONS, reads="everywhere")
    with LocalCluster(3, config=config, directory=tmp_path / "members") as cluster:
        cluster.stop(3)
        one, path = worker(SERVER), str(cluster.directory / "3")
        group = f"cluster={CLUSTER_ID!r}, member_id=3, members={dict(cluster.addresses)}"
        one.do(f"config = tenure.Config(**{settings_of(config)})")
        one.do(f"store = tenure.open({path!r}, shared=True, keeper=True, {group}, config=config); store['a'] = b'1'")
        leader = cluster.engines[1]
        if leads:
            leader.transfer_leadership(3)
            wait_until(lambda: one.do("store.engine.state.value") == "leader")
        else:
            wait_until(lambda: one.do("store['a']; store.engine.status().grant_remaining_ns"))
        one.do("store.close()")
        with tenure.open(path, shared=True) as store:
            status = store.engine.status()
        assert (status.state, status.grant_remaining_ns) == (State.FOLLOWER, 0)


@pytest.mark.long(keep=1)
@pytest.mark.uninstrumented
@pytest.mark.parametrize(
    ("server", "options"),
    [
        ("gunicorn", "shop:wsgi --bind=fd://{} --workers=2 --max-requests=3 --timeout=120"),
        ("gunicorn", "shop:wsgi --bind=fd://{} --workers=1 --max-requests=3 --timeout=120 --worker-class=gevent"),
        (
            "uvicorn",
            "shop:asgi --fd={} --workers=2 --limit-max-requests=3 --lifespan=off",
        ),
    ],
    ids=["gunicorn", "gevent", "uvicorn"],
)
def test_h51_keeper_survives_recycling_of_all_workers(tmp_path, server, options):
    pytest.importorskip(server)
    pytest.importorskip("gevent")
    (tmp_path / "shop.py").write_text(APPLICATION)
    answers = []

    def ask():
        with urllib.request.urlopen(f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=HANG_S) as reply:
            answers.append(tuple(map(int, reply.read().split())))
        return len({worker for _, worker, _ in answers}) >= 4

    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", server, *options.format(listener.fileno()).split()]
        how = {"log": tmp_path / "log", "cwd": tmp_path, "pass_fds": [listener.fileno()], "start_new_session": True}
        with Process(command, **how) as running:
            wait_until(ask, ignoring=OSError, timeout_s=2 * HANG_S)
            assert {holder for *_, holder in answers} == set(keepers(tmp_path))
            running.stop()
            wait_until(lambda: is_free(tmp_path), timeout_s=25)
