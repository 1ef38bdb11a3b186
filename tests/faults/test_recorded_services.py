"""Compatibility with the TTLs, JSON, settings, limits, schedules, locks and users stored by release 3757888.

`recorded_samples/3757888.tar.gz` has directories of killed members, two backups and an export. CONTENTS.json lists the
expected contents of each, and under "noted" what the writer observed. Each test compares one complete entry. Keys that
should survive have a TTL of decades; keys that should expire had five seconds.
"""

import copy
import dataclasses
import math
import queue
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import redis
from tests.faults.samples import Sample, client, told
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import lengthen
from tests.harness.restores import end_pause_of_locks
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.coordinator import Coordinator, KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.errors import Timeout

CONFIG = tenure.Config(segment_bytes=1 << 17, max_message_bytes=1 << 16, stall_limit_s=HANG_S, call_timeout_s=HANG_S)
SIXTY_YEARS_S = 60 * 365 * 86400
RARELY = timedelta(days=36500)  # no new run falls due during a test
DATES_DIFFER_S = 3600


@dataclasses.dataclass(frozen=True)
class Mail:
    host: str = "none"
    port: int = 25


@dataclasses.dataclass(frozen=True)
class Shop:
    beta: bool = False
    page_size: int = 20
    banner: str = ""
    version: str = ""
    ratio: float = 0.0
    countries: list[str] = dataclasses.field(default_factory=list)
    mail: Mail = dataclasses.field(default_factory=Mail)
    unset: int | None = None


@pytest.fixture
def sample(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Sample:
    lengthen(monkeypatch)  # avoid lock timeouts on a slow disk
    return Sample("3757888", tmp_path)


def date_in(seconds: float) -> dict[str, Any] | None:
    """Return an approximate expiry time to compare with a recorded one."""
    return None if math.isinf(seconds) else {"about": pytest.approx(time.time() + seconds, abs=DATES_DIFFER_S)}


def run_tenure(*arguments: object) -> None:
    subprocess.run([sys.executable, "-m", "tenure", *map(str, arguments)], check=True, timeout=HANG_S)


def is_held(store: Any, name: str) -> bool:
    try:
        with store.lock(name, timeout=0):
            return False
    except Timeout:
        return True


def last_run(store: tenure.Store, name: str) -> list[Any]:
    schedule = store.every(RARELY, name=name)(lambda: None)
    try:
        run = wait_until(schedule.last_run, f"the last run of {name} is known")
    finally:
        schedule.stop()
    return [run.due.isoformat(), run.state, run.attempt, run.token, run.error]


def resumed_runs(store: tenure.Store) -> list[list[Any]]:
    runs: queue.Queue[Any] = queue.Queue()

    def job(run: Any) -> None:
        runs.put(run)

    schedule = store.every(RARELY, name="interrupted")(job)
    try:
        first = runs.get(timeout=HANG_S)
    finally:
        schedule.stop()
    return [[run.due.isoformat(), run.attempt] for run in (first, *runs.queue)]


def service_in(store: tenure.Store, noted: dict[str, int]) -> dict[str, Any]:
    values = {key: value for key, value in store.items() if not key.startswith(b"tenure:")}
    limits = {
        "exact": (10, SIXTY_YEARS_S),
        "used up": (2, SIXTY_YEARS_S),
        "ended": (1, 5),
        "counted in the process": (100, SIXTY_YEARS_S),
    }
    decisions = {name: store.limit(name, most, per=per_s, exact=True) for name, (most, per_s) in limits.items()}
    with store.lock("token", timeout=0) as lock:
        token = lock.token
    return {
        "keys": told(values),
        "ends": {told(key): date_in(store.ttl(key)) for key in values},
        "json": told(dict(store.json.items("json/"))),
        "settings": dataclasses.asdict(copy.copy(store.settings("shop/", Shop))),
        "limits": {name: [decision.allowed, decision.remaining] for name, decision in decisions.items()},
        "a refused client may return": date_in(decisions["used up"].retry_after),
        "locks held": {name: is_held(store, name) for name in ("held 1", "held 2", "lapsed 1", "lapsed 2")},
        "the next token is higher": token > noted["token"],
        "schedule done": last_run(store, "done"),
        "schedule failed": last_run(store, "failed"),
        "the interrupted run is made again": resumed_runs(store),
    }


def feed_in(store: tenure.Store, noted: dict[str, int]) -> dict[str, Any]:
    changes = store.watch("feed/", after=noted["version"])
    found = [next(changes) for _ in range(3)]
    return {"changes behind a noted version": [told([one.key, one.value, one.version]) for one in found]}


def groups_in(directory: Path) -> dict[str, Any]:
    with NativeEngine(
        KeyValueMachine(),
        directory=directory,
        cluster_id="groups",
        member_id=1,
        members={1: "127.0.0.1:0"},
        config=CONFIG,
        groups=4,
    ) as engine:
        engine.wait_for_leader(timeout=HANG_S)
        kv = ShardedCoordinator.over(engine).kv
        for group in engine.groups:
            end_pause_of_locks(Coordinator(group, close_engine=False).kv)
        values = dict(kv.items())
        locks = [f"held/{half}/{number}" for half in (1, 2) for number in range(5)]
        return {
            "keys": told(values),
            "ends": {told(key): date_in(kv.of(key).ttl(key)) for key in values},
            "of each group": [len(list(Coordinator(one, close_engine=False).kv.items())) for one in engine.groups],
            "locks held": [is_held(kv.of(name), name) for name in locks],
        }


def test_every_entry_of_the_sample_has_a_test(sample: Sample) -> None:
    tested = {"shared", "first-day", "backup", "groups", "backup-of-groups", "users", "export.rdb.gz", "three"}
    assert {path.name for path in sample.folder.iterdir()} == {*tested, "CONTENTS.json"}
    assert set(sample.contents) == {*tested, "noted", "written by"}


def test_reads_recorded_shared_store(sample: Sample) -> None:
    folder, noted = sample.folder / "shared", sample.contents["noted"]["shared"]
    worker = (
        "import sys, tenure\nwith tenure.open(sys.argv[1], shared=True) as store: print(store['by a worker'].decode())"
    )
    with tenure.open(folder, shared=True, config=CONFIG) as store:
        read = subprocess.check_output([sys.executable, "-c", worker, folder], text=True, timeout=HANG_S).strip()
        found = {"a worker reads": read, **feed_in(store, noted), **service_in(store, noted)}
    assert found == sample.contents["shared"]


def test_reads_log_recorded_during_upgrade_trial_period(sample: Sample) -> None:
    """For a day after an upgrade, the log uses only effects that the previous release supports."""
    noted = sample.contents["noted"]["first-day"]
    with tenure.open(sample.folder / "first-day", config=CONFIG) as store:
        assert feed_in(store, noted) | service_in(store, noted) == sample.contents["first-day"]


def test_restores_recorded_backup(sample: Sample, tmp_path: Path) -> None:
    run_tenure("restore", sample.folder / "backup", tmp_path / "restored", "--cluster", "restored")
    with tenure.open(tmp_path / "restored", cluster="restored", config=CONFIG) as store:
        end_pause_of_locks(store)
        assert service_in(store, sample.contents["noted"]["backup"]) == sample.contents["backup"]


def test_reads_recorded_keys_and_locks_of_four_groups(sample: Sample) -> None:
    assert groups_in(sample.folder / "groups") == sample.contents["groups"]


def test_restores_recorded_backup_of_four_groups(sample: Sample, tmp_path: Path) -> None:
    run_tenure("restore", sample.folder / "backup-of-groups", tmp_path / "restored")
    assert groups_in(tmp_path / "restored") == sample.contents["backup-of-groups"]


def test_recorded_users_keep_their_permissions(sample: Sample) -> None:
    """CONTENTS.json maps "user / password / command" to the expected outcome."""
    meant, password = sample.contents["users"], "from the settings"
    with tenure.open(sample.folder / "users", redis="127.0.0.1:0", redis_password=password, config=CONFIG) as store:
        url = f"redis://{store.engine.redis_address}"

        def outcome(user: str, password: str, command: str) -> str:
            with redis.Redis.from_url(url, username=user, password=password) as connection:
                try:
                    connection.execute_command(*command.split())
                except redis.AuthenticationError:
                    return "not let in"
                except redis.exceptions.NoPermissionError:
                    return "refused"
            return "allowed"

        with redis.Redis.from_url(url, password=password) as operator:
            found = {"users": sorted(told(operator.execute_command("ACL", "USERS")))}
        assert found | {line: outcome(*line.split(" / ")) for line in meant if line != "users"} == meant


def test_imports_recorded_export(sample: Sample, tmp_path: Path) -> None:
    with tenure.open(tmp_path / "empty", redis="127.0.0.1:0", config=CONFIG) as store, client(store.engine) as keys:
        run_tenure("import", sample.folder / "export.rdb.gz", f"redis://{store.engine.redis_address}")
        found = {
            "keys": sorted(keys.keys()),
            "text": keys.get("text"),
            "hash": keys.hgetall("hash"),
            "list": keys.lrange("list", 0, -1),
            "zset": keys.zscore("zset", "a"),
            "set": keys.smembers("set"),
            "stream": keys.xrange("stream"),
            "groups": [group["name"] for group in keys.xinfo_groups("stream")],
        }
        assert told(found) | {"end": date_in(store.ttl("text"))} == sample.contents["export.rdb.gz"]


def test_recorded_cluster_killed_under_load_keeps_acknowledged_writes(sample: Sample) -> None:
    """Member 3 had stopped earlier, and is far behind."""
    counts = sample.contents["noted"]["three"]["acknowledged"]
    acknowledged = [f"{id}/{number:05}" for id, count in enumerate(counts, 1) for number in range(count)]
    members = free_addresses(range(1, 4))
    with ExitStack() as stack, ThreadPoolExecutor(3) as pool:

        def start(id: int) -> tenure.Store:
            folder = sample.folder / "three" / str(id)
            return stack.enter_context(
                tenure.open(folder, cluster="three", member_id=id, members=members, config=CONFIG)
            )

        found = {
            f"member {id}": {
                "missing": store.get_many(acknowledged, timeout=HANG_S).count(None),
                "short": told(store.get("short")),
                "begun": told(store.get("begun")),
                "end": date_in(store.ttl(acknowledged[-1])),
            }
            for id, store in zip(members, list(pool.map(start, members)), strict=True)
        }
    assert found == sample.contents["three"]
