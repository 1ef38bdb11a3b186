"""CLI commands with a PostgreSQL URL, and migration between a directory, a cluster and PostgreSQL."""

import contextlib
import json
import re
import socket
import subprocess
import urllib.request

import pytest
from tests.harness.ports import free_addresses
from tests.harness.postgresql_server import url_of
from tests.harness.processes import Process
from tests.harness.restores import end_pause_of_locks
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import TENURE, environment
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.sites import ENDLESS_S, Site, token_of

import tenure
from tenure._api.databases import Database


def output(*arguments):
    done = command(*map(str, arguments), timeout=2 * HANG_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.long
def test_key_lock_and_status_commands_accept_a_postgresql_url(site):
    url, store = site.url(), site.open()
    output("set", "--url", url, "colour", "green")
    assert store["colour"] == b"green"
    assert output("get", "--url", url, "colour") == "green\n"
    with store.lock("door", ttl=ENDLESS_S):
        assert "door" in output("locks", "--url", url)
        shown = output("status", url)
    assert shown.startswith("The store is working\n")
    assert "rows in the log" in shown
    assert json.loads(output("status", "--json", url))["keys"] == 1
    assert "is already" in output("postgresql", "upgrade", "--url", url)

    def names(cause, failing):
        """Whether the failing `status` command reports `cause`."""
        done = command("status", failing, "--timeout", "0.5", timeout=HANG_S)
        assert done.returncode == 1
        assert "s3cret" not in done.stdout + done.stderr
        return cause in done.stdout + done.stderr

    wait_until(lambda: names("password", url_of(site.server.port, "guarded:wrong-s3cret")))
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        wait_until(lambda: names("reached", url_of(refusing.getsockname()[1])))


def test_upgrade_command_raises_an_old_stores_feature_level(site, monkeypatch):
    from tenure._postgresql import author

    monkeypatch.setattr(author, "KINDS", 13)
    store = site.open()
    monkeypatch.undo()
    store["key"] = b""
    assert "has risen from 13" in output("postgresql", "upgrade", "--url", site.url())


def test_old_store_uses_seamless_epochs_only_after_an_upgrade(site, monkeypatch):
    """Seamless epochs would break the older release's watches."""
    from tenure._postgresql.rows import Row

    def leaps():
        version = site.open().snapshot().version
        site.sql("SELECT pg_sleep(0.01)")
        return token_of(site.open(), "door") > version + 1000

    encode = Row.encode
    monkeypatch.setattr(Row, "encode", lambda row: encode(setattr(row, "allows_seamless", False) or row))
    with site.open() as founder:
        founder["key"] = b""
    monkeypatch.undo()
    assert not leaps()
    assert "tokens keep increasing" in output("postgresql", "upgrade", "--url", site.url())
    assert leaps()
    assert "tokens" not in output("postgresql", "upgrade", "--url", site.url())


def test_admin_page_serves_postgresql_metrics(site):
    site.open()["key"] = b""
    arguments = [*TENURE, "page", "--url", site.url(), "--port", "0"]
    with Process(arguments, stdout=subprocess.PIPE, text=True, env=environment()) as page:
        address, texts = page.read_line().strip(), {}
        for path in ("", "page/group", "metrics", "health"):
            with urllib.request.urlopen(address + path) as response:
                texts[path] = response.read().decode()
        assert page.stop() == 0
    assert site.name in texts["page/group"]
    assert "\ntenure_keys 1\n" in texts["metrics"]
    for name in ("copy_age_seconds", "statements_total", "conflicts_total", "epochs_total", "log_rows", "tables_bytes"):
        assert f"\ntenure_postgresql_{name} " in texts["metrics"]


@pytest.mark.long
def test_demo_runs_a_failover_and_drops_its_schema(site):
    for seconds in (12, 40):  # retry for longer if a stall delays the failover
        shown = output("demo", "--url", site.server.url, "--seconds", seconds, "--fail-leader")
        if re.search(r"was killed.* chief ", shown, re.DOTALL):
            break
    assert re.search(r"was killed.* chief .*made [1-9][\d,]* increments.*exactly once", shown, re.DOTALL), shown
    assert "No instance read the old value afterwards" in shown
    assert max(map(len, shown.splitlines()[1:])) < 100
    assert not site.sql("SELECT FROM pg_namespace WHERE starts_with(nspname, 'tenure_demo')")


@pytest.mark.long
def test_ttls_and_token_order_survive_migration_between_all_backends(site, stack, tmp_path):
    tokens, files = [], (tmp_path / f"{number}.zip" for number in range(9))

    def visit(store):
        if not tokens:
            store.set("brief", b"here", ex=1000)
        assert store.increment("moves", timeout=HANG_S) == len(tokens) + 1
        assert 800 < store.ttl("brief") <= 1000
        end_pause_of_locks(store)
        with store.lock("door", ttl=ENDLESS_S, timeout=HANG_S) as held:
            tokens.append(held.token)

    with tenure.open(tmp_path / "first", shared=True, config=STABLE) as store:
        visit(store)
        output("backup", file := next(files), "--url", tmp_path / "first")
    output("restore", file, site.url())
    visit(site.open())
    refused = command("restore", str(file), site.url(), timeout=HANG_S)
    assert (refused.returncode, "has already been used" in refused.stderr) == (1, True)

    output("backup", file := next(files), "--url", site.url())
    members, admin = free_addresses((1, 2, 3)), free_addresses((1, 2, 3))
    with contextlib.ExitStack() as running:
        for number in members:
            output("restore", file, tmp_path / f"{number}", "--id", number, "--members", "1,2,3")
        for number in members:
            store = tenure.open(
                tmp_path / f"{number}",
                cluster="tenure",
                member_id=number,
                members=members,
                admin=admin,
                config=FAILOVER,
            )
            running.enter_context(store)
        visit(store)
        output("backup", file := next(files), "--admin", admin[3])
    other = Site(site.server, stack)
    output("restore", file, other.url())
    visit(other.open())

    output("backup", file := next(files), "--url", other.url())
    output("restore", file, tmp_path / "last")
    with tenure.open(tmp_path / "last", config=STABLE) as store:
        visit(store)
    output("backup", next(files), "--url", tmp_path / "last")
    assert tokens == sorted(set(tokens))


def test_restored_cache_keeps_field_ttls_and_is_not_evicted(site, tmp_path):
    redis = pytest.importorskip("redis")
    with tenure.open(tmp_path / "data", shared=True, redis="127.0.0.1:0", config=STABLE) as store:
        with redis.Redis.from_url(f"redis://{store.engine.redis_address}", socket_timeout=HANG_S) as client:
            client.config_set("maxmemory", "2mb", "maxmemory-policy", "allkeys-lru")
            client.hset("flags/hash", "field", "value")
            client.hexpire("flags/hash", 1000, "field")
        output("backup", tmp_path / "file", "--url", tmp_path / "data")
    output("restore", tmp_path / "file", site.url())
    store = site.open()
    for number in range(50):
        store[f"key/{number}"] = bytes(100_000)
    assert len(list(store.keys("key/"))) == 50
    assert 800 < store._backend.query([b"HTTL", b"flags/hash", b"FIELDS", b"1", b"field"], None)[0] <= 1000
    assert store._backend.instance.copy.driver.has_ttl_below(b"flags/")


def test_restore_leaves_out_cached_results(site, tmp_path):
    with tenure.open(tmp_path / "data", shared=True, config=STABLE) as store:
        store["price"] = b"10"
        assert store.cached(ttl=600, name="price", timeout=HANG_S)(lambda: 10)() == 10
        output("backup", tmp_path / "file", "--url", tmp_path / "data")
    output("restore", tmp_path / "file", site.url())
    store = site.open()
    assert (store["price"], list(Database(store._backend, 15).keys(b""))) == (b"10", [])


def test_member_restored_from_postgresql_can_revoke_locks_immediately(site, tmp_path):
    site.open()["key"] = b"1"
    for arguments in (
        ("backup", tmp_path / "file", "--url", site.url()),
        ("restore", tmp_path / "file", tmp_path / "data"),
    ):
        done = command(*map(str, arguments), timeout=2 * HANG_S)
        assert done.returncode == 0, done.stderr
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        end_pause_of_locks(store)
        with store.lock("door") as lock:
            assert (store["key"], lock.revoke(lock.token)) == (b"1", True)
