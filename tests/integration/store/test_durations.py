"""Every public duration parameter accepts a `timedelta`, and `math.inf` where it makes sense."""

import ast
import asyncio
import dataclasses
import inspect
import math
import re
import time
from datetime import timedelta
from pathlib import Path

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S
from tests.integration.store.awaited import Awaited
from tests.integration.store.ways import CONNECTED, LOCAL, WAYS
from tests.surface.python_names import WAYS as OVERLOADS
from tests.surface.python_names import public_names

import tenure
from tenure import admin
from tenure._api import commands
from tenure.coordinator import ShardedCoordinator
from tenure.errors import InvalidArgument, Timeout

LONG = [timedelta(seconds=HANG_S), timedelta.max, math.inf]
NAME_OF_A_DURATION = re.compile(r"timeout|max_age|ex|px|ttl|per|.*_timeout|.*_limit")
ONLY_NUMBERS = re.compile(
    r"""tenure\.(
        sim\..*                              # simulated time, and budgets of processor time
        | engine\.protocol\..*               # what other engines implement: they get seconds
        | config\.Config\.__init__           # the fields are read as numbers; a test below gives it timedeltas
        | django\.cache\..*                  # Django's interface, whose callers give seconds
        | Feed\.refresh(_async)?             # for the store's own writes
        | (coordinator\.)?Snapshot\.__init__ # reports an age
        | (.*\.)?(Decision|Run|LastRun|LockOwner)\.__init__
    )""",
    re.VERBOSE,
)
ARGUMENTS = {
    "key": "a",
    "keys": ["a"],
    "value": b"1",
    "expected": b"1",
    "default": None,
    "pairs": {"a": b"1"},
    "function": lambda transaction: transaction.set("a", b"1"),
}
SERVICES = {
    "cached",
    "lock",
    "elected",
    "semaphore",
    "every",
    "settings",
    "watch",
    "limit",
    "peek_limit",
    "reset_limit",
}  # these methods are tested separately


@pytest.mark.long
@pytest.mark.system
def test_every_public_duration_parameter_is_annotated_to_accept_timedelta():
    only_numbers = []
    for name, written in public_names(Path(__file__).parents[3]).items():
        if not written.startswith("(") or ONLY_NUMBERS.fullmatch(name):
            continue
        for signature in written.split(OVERLOADS):
            for one in ast.walk(ast.parse(f"def call{signature}: ...")):
                if isinstance(one, ast.arg) and one.annotation is not None:
                    kinds = set(ast.unparse(one.annotation).split(" | "))
                    is_duration = "float" in kinds or NAME_OF_A_DURATION.fullmatch(one.arg)
                    if is_duration and not kinds & {"Duration", "Milliseconds", "timedelta"}:
                        only_numbers.append(f"{name}({one.arg})")
    assert only_numbers == []


@pytest.fixture(scope="module", params=[*LOCAL, *CONNECTED, "follower", "attached"])
def way(request):
    return WAYS[request.param]


@pytest.fixture(scope="module")
def plain(way, tmp_path_factory):
    with way.open(tmp_path_factory.mktemp("way") / "data") as store:
        yield store


@pytest.fixture(params=["blocking", "asyncio"])
def store(request, plain):
    plain.delete("a")
    with asyncio.Runner() as runner:
        yield plain if request.param == "blocking" else Awaited(plain.aio, runner.get_loop())


def calls_with(parameter, kind):
    """Yield each call of a class that has this parameter, with the other arguments that it needs."""
    for name, call in inspect.getmembers(kind, callable):
        if not name.startswith("_") and name not in SERVICES:
            parameters = inspect.signature(call).parameters
            if parameter in parameters:
                yield name, [ARGUMENTS[one] for one in parameters if one in ARGUMENTS]


@pytest.mark.parametrize("parameter", ["timeout", "max_age"])
def test_timeout_and_max_age_accept_timedelta_and_infinity(store, plain, way, parameter):
    for target, kind in ((store, tenure.KeyValue), (store.json, type(plain.json))):
        for name, arguments in calls_with(parameter, kind):
            if way.is_connection and store is not plain and name in {"snapshot", "transaction"}:
                continue
            if name == "delete":
                arguments = ["a"]
            elif target is not store:
                arguments = [{"a": 1} if isinstance(one, dict) else 1 if one == b"1" else one for one in arguments]
            for duration in LONG:
                plain["a"] = b"1"
                more = {"ex": 1000} if name == "expire" else {}
                result = getattr(target, name)(*arguments, **{parameter: duration}, **more)
                if name == "transaction":
                    with result as transaction:
                        transaction["a"] = transaction["a"] + b"2"
                elif name in {"keys", "items"}:
                    assert len(list(result)) == 1


@pytest.mark.parametrize(
    ("ttl", "left_s"),
    [
        ({"ex": timedelta(hours=1)}, 3600),
        ({"px": timedelta(hours=1)}, 3600),
        ({"ex": math.inf}, math.inf),
        ({"px": math.inf}, math.inf),
    ],
)
def test_ttl_parameters_accept_timedelta_and_infinity(store, plain, ttl, left_s):
    for name, arguments in calls_with(next(iter(ttl)), tenure.KeyValue):
        if name in {"set_if_absent", "increment"}:
            plain.delete("a")
        else:
            plain.set("a", b"1", ex=1000)
        assert getattr(store, name)(*arguments, **ttl) is not False
        assert plain.ttl("a") == pytest.approx(left_s, abs=60), name
    plain.set("a", b"1", ex=1000)
    store.run(lambda transaction: transaction.json.set("a", 1, **ttl))
    assert plain.ttl("a") == pytest.approx(left_s, abs=60)


@pytest.mark.parametrize(
    ("condition", "with_ttl", "without_ttl"),
    [(None, True, True), ("nx", False, True), ("xx", True, False), ("gt", True, False), ("lt", False, False)],
)
def test_expire_with_infinite_ttl_respects_nx_xx_gt_lt(store, condition, with_ttl, without_ttl):
    how = {"ex": math.inf} | ({condition: True} if condition else {})
    assert store.expire("a", **how) is False
    store.set("a", b"1")
    assert store.expire("a", **how) is without_ttl
    store.set("a", b"1", ex=1000)
    assert store.expire("a", **how) is with_ttl
    assert (store.ttl("a") == math.inf) is with_ttl


@pytest.mark.parametrize("timeout", LONG)
def test_conflicting_transaction_retries_with_timedelta_or_infinite_timeout(store, plain, timeout):
    def add(transaction):
        found = transaction.get("a")
        if found is None:
            plain["a"] = b"1"
        transaction["a"] = (found or b"") + b"2"

    store.run(add, timeout=timeout)
    assert plain["a"] == b"12"


@pytest.mark.parametrize("name", ["ex", "px", "max_age"])
def test_negative_or_nan_duration_error_names_the_argument(store, name):
    call = (lambda **how: store.get("a", **how)) if name == "max_age" else (lambda **how: store.set("a", b"", **how))
    for wrong in (timedelta(seconds=-1), -math.inf, math.nan):
        with pytest.raises(InvalidArgument, match=f"^{name}: "):
            call(**{name: wrong})


@pytest.mark.parametrize("timeout", LONG[1:])
def test_engine_coordinator_and_admin_client_accept_unbounded_timeouts(tmp_path, timeout):
    with LocalCluster(1, directory=tmp_path) as cluster:
        assert cluster.wait_for_leader(timeout=timeout) == 1
        store = cluster.leader
        engine, coordinator, command = store.engine, store.coordinator, commands.increment("n", 1)
        sharded = ShardedCoordinator.over(engine)
        with asyncio.Runner() as runner:
            for face in (engine, Awaited(engine.aio, runner.get_loop())):
                for name in ("lease_read", "linearizable_read", "verify_leader", "wait_for_leader"):
                    getattr(face, name)(timeout=timeout)
                face.propose(command, timeout=timeout)
        engine.take_snapshot(timeout=timeout)
        coordinator.linearizable_read(timeout)
        coordinator.dispatch(command, timeout=timeout)
        sharded.lease_read_for_keys(["a"], timeout)
        with admin.serve(store, address := f"127.0.0.1:{free_port()}"):
            assert admin.ask_status(address, timeout=timeout)["member_id"] == 1
            assert admin.AdminClient([address]).get("/status", timeout=timeout)["member_id"] == 1
        store.limit("a", 100, per=60)  # give close() a background service to wait for
        store.close(timeout=timeout)


@pytest.mark.parametrize("timeout", LONG[1:])
def test_shared_store_engine_accepts_unbounded_timeouts(tmp_path, timeout):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store:
        assert store.engine.wait_for_leader(timeout=timeout) == 1
        store.close(timeout=timeout)


@pytest.mark.system
def test_timedelta_timeout_is_enforced(tmp_path):
    with LocalCluster(2, directory=tmp_path, config=dataclasses.replace(STABLE, call_timeout_s=3600)) as cluster:
        follower = cluster.followers[0]
        cluster.kill(cluster.leader_id())
        for call in (follower.engine.linearizable_read, lambda **how: follower.get("a", **how)):
            begun = time.monotonic()
            with pytest.raises(Timeout):
                call(timeout=timedelta(milliseconds=100))
            assert time.monotonic() - begun > 0.09


def test_every_setting_in_seconds_takes_a_timedelta():
    numbers = tenure.Config(promise_s=0.5, stall_limit_s=2, busy_poll_s=0.00002)
    times = {name: timedelta(seconds=one) for name, one in dataclasses.asdict(numbers).items() if name.endswith("_s")}
    assert tenure.Config(**times) == numbers
