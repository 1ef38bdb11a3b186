"""Settings, schedules, metrics and Django on a store with several groups, declared as on one group."""

import asyncio
import contextlib
import dataclasses
import gc
import os
import queue
import subprocess
import sys
import weakref
from types import SimpleNamespace
from unittest import mock

import pytest
from tests.harness.group_commands import run
from tests.harness.served_groups import ServedGroups
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.admin.endpoints import ask
from tests.integration.groups.conftest import ADMIN_TOKEN
from tests.integration.groups.layouts import GROUPS, fresh_keys, key_in

import tenure
import tenure.admin
from tenure._api.cross_group import consistent_reads
from tenure._services.schedules.records import Record
from tenure._services.settings.live import LiveSettings
from tenure.prometheus import Collector

BEARER = {"Authorization": f"Bearer {ADMIN_TOKEN}"}


@pytest.fixture(autouse=True)
def patient_pages(monkeypatch):
    """Keep the pages of this process from leaving out a group that is merely slow."""
    for name in ("admin.page_groups.INSPECT_TIMEOUT_S", "admin.edits.INSPECT_TIMEOUT_S"):
        monkeypatch.setattr(f"tenure.{name}", HANG_S)


def model_of(prefix, keys, seen):
    """Return a model with one number for each key. It adds the values of each instance to `seen`."""
    record = {"__post_init__": lambda instance: seen.append(dataclasses.astuple(instance))}
    return dataclasses.make_dataclass("Flags", [(key.removeprefix(prefix), int, 0) for key in keys], namespace=record)


def setting_keys():
    """Return an unused prefix, and a key in each group whose rest can name a field."""
    prefix, *_ = fresh_keys()
    return prefix, [key_in(group, f"{prefix}field_{group}_") for group in range(GROUPS)]


@contextlib.contextmanager
def before_last_group(store, write):
    """Await `write` once, after a read at one instant has read all groups but the last. Yields the groups read."""
    read_together, groups_read = consistent_reads.read_together, []

    def intercept(waits, groups, covered, read, deadline):
        async def write_and_read(backend):
            if groups.backends == store._groups.backends:
                groups_read.append(backend)
                if len(groups_read) == GROUPS:
                    await write()
            return await read(backend)

        return read_together(waits, groups, covered, write_and_read, deadline)

    with mock.patch.object(consistent_reads, "read_together", intercept):
        yield groups_read


def test_settings_never_show_half_of_a_write_that_lands_between_their_reads(stores):
    (store, other), (prefix, keys), seen = stores, setting_keys(), []
    with before_last_group(store, lambda: other.aio.set_many(dict.fromkeys(keys, b"1"))):
        flags = store.settings(prefix, model_of(prefix, keys, seen), timeout=HANG_S)
    assert getattr(flags, keys[0].removeprefix(prefix)) == 1
    other.set_many(dict.fromkeys(keys, b"2"))
    wait_until(lambda: (2, 2, 2) in seen)
    assert set(seen) <= {(0, 0, 0), (1, 1, 1), (2, 2, 2)}


def test_write_to_another_key_under_the_prefix_does_not_make_settings_read_again(stores):
    (store, other), (prefix, keys) = stores, setting_keys()
    busy = key_in(0, f"{prefix}counter")
    with (
        mock.patch.object(LiveSettings, "start"),  # which would read again
        before_last_group(store, lambda: other.aio.increment(busy)) as groups_read,
    ):
        store.settings(prefix, model_of(prefix, keys, []), timeout=HANG_S)
    assert (len(groups_read), store[busy]) == (GROUPS, b"1")


def test_collector_counts_the_keys_and_the_invalid_settings_of_all_groups(stores):
    store, _ = stores
    prefix, keys = setting_keys()
    store.set_many(dict.fromkeys(keys, b"wrong"))
    assert store.of("{any}").settings(prefix, model := model_of(prefix, keys, [])) is store.settings(prefix, model)
    samples = {
        (sample.name, sample.labels.get("prefix")): sample.value
        for family in Collector(store).collect()
        for sample in family.samples
    }
    assert samples["tenure_keys", None] == len(store)
    assert (samples["tenure_settings_invalid", prefix], samples["tenure_reachable", None]) == (3, 1)


def test_every_members_page_hides_the_secrets_of_all_groups_and_the_services_page_edits_them(shop, monkeypatch):
    pydantic = pytest.importorskip("pydantic")
    monkeypatch.setattr("tenure._services.settings.catalog.SETTLING_S", 0)
    with shop.connect() as store, tenure.admin.serve(store, token=ADMIN_TOKEN) as endpoint:
        (prefix, keys), (whole, others) = setting_keys(), setting_keys()
        store.set_many(dict.fromkeys(keys + others, b"hunter2"))
        fields = {key.removeprefix(prefix): (pydantic.SecretStr, ...) for key in keys}
        mail = store.settings(prefix, pydantic.create_model("Mail", **fields), timeout=HANG_S)
        store.settings(whole, pydantic.RootModel[dict[str, pydantic.SecretStr]], timeout=HANG_S)

        def values_on_page(group, stem):
            member = SimpleNamespace(port=shop.port(shop.groups[group][0], "admin"))
            return [row["value"] for row in ask(member, "/page/keys", {"prefix": stem}, BEARER)[1]["keys"]]

        for group, stem in ((group, stem) for group in range(3) for stem in (prefix, whole)):
            wait_until(lambda: values_on_page(group, stem) == ["**********"] * 3)  # noqa: B023

        def settings_on_page():
            return ask(endpoint, "/page/service", {"settings": {"prefix": prefix}}, BEARER)[1]["settings"]

        wait_until(lambda: len(settings_on_page()) == 3)
        for row in settings_on_page():
            edit = {"id": row["id"], "digest": row["digest"], "value": "correct horse"}
            assert ask(endpoint, "/page/setting", edit, BEARER)[0] == 200
        wait_until(lambda: all(getattr(mail, name).get_secret_value() == "correct horse" for name in fields))


@pytest.mark.parametrize("has_record", [False, True], ids=["new", "declared through `of` by an earlier release"])
def test_schedule_has_one_record_and_runs_once_with_and_without_of(stores, monkeypatch, has_record):
    monkeypatch.setattr("tenure._services.schedules.runner.SETTLING_S", 0)
    (store, other), (name, *keys), dues = stores, fresh_keys(), queue.Queue()
    record = f"tenure:schedule:{name}"
    groups = [store.of(key) for key in keys]
    elsewhere = next(group for group in groups if group is not store.of(record))
    if has_record:
        elsewhere[record] = Record(store._groups.backends[0].date_ms(), "new").encode()
    jobs = [one.every(0.1, name=name)(lambda run: dues.put(run.due)) for one in (elsewhere, other)]
    runs = [dues.get(timeout=HANG_S) for _ in range(4)]
    for job in jobs:
        job.stop()
    assert len(set(runs)) == 4
    assert min(job.last_run().due for job in jobs) >= max(runs)
    assert [group for group in groups if record in group] == [elsewhere if has_record else store.of(record)]


@pytest.mark.parametrize("stem", ["tenure:schedule:", "tenure:schedule-request:"])
def test_record_that_an_earlier_release_left_in_another_group_can_be_read_and_deleted(stores, stem):
    (store, _), (name, *keys) = stores, fresh_keys()
    key = stem + name
    elsewhere = next(group for group in map(store.of, keys) if group is not store.of(key))
    deletions = [
        lambda: store.delete(key) == 1,
        lambda: asyncio.run(store.aio.delete(key)) == 1,
        lambda: store.set_many(dict.fromkeys(keys, b"1")) or store.delete(key, *keys) == len(keys) + 1,
    ]
    for delete in deletions:
        elsewhere[key] = b"{}"
        assert list(store.keys(key)) == [key.encode()]
        assert (store[key], asyncio.run(store.aio.get(key)), key in store) == (b"{}", b"{}", True)
        assert delete()
        assert (list(store.keys(key)), store.get(key), store.delete(key)) == ([], None, 0)


def declare_in_each_group(store, view):
    """Declare a schedule for each group through one group's `view`. Returns their names once they have records."""
    records = [key_in(group, f"tenure:schedule:{fresh_keys()[0]}") for group in range(GROUPS)]
    names = [record.removeprefix("tenure:schedule:") for record in records]
    jobs = [view.every(3600, name=name)(lambda: None) for name in names]
    wait_until(lambda: all(store.get_many(records)))
    for job in jobs:
        job.stop()
    return names


def scraped_schedules(store):
    samples = [sample for family in Collector(store).collect() for sample in family.samples]
    return {sample.labels["schedule"] for sample in samples if sample.name == "tenure_job_failing"}


@pytest.mark.parametrize("group", [0, 1])
def test_collector_and_page_of_one_group_have_the_schedules_declared_through_it(stores, monkeypatch, group):
    monkeypatch.setattr("tenure._services.schedules.runner.SETTLING_S", 0)
    names = declare_in_each_group(stores[0], view := stores[0].of(key_in(group, "control")))
    wait_until(lambda: scraped_schedules(view) >= set(names))
    with tenure.admin.serve(view, token=ADMIN_TOKEN) as endpoint:
        for name in names:
            (row,) = ask(endpoint, "/page/service", {"schedules": {"prefix": name}}, BEARER)[1]["schedules"]
            assert ask(endpoint, "/page/run", {"id": row["id"]}, BEARER)[0] == 200
            assert f"tenure:schedule-request:{name}" in stores[0]
            assert stores[0].delete(f"tenure:schedule-request:{name}") == 1


def test_every_listed_count_of_a_limit_can_be_read_and_deleted(stores):
    (store, _), (prefix, *_) = stores, fresh_keys()
    limits = [(prefix + "x" * length, {"per": 30 * 86400, "sliding": length % 2 == 1}) for length in range(12)]
    for name, options in limits:
        assert store.limit(name, 1, exact=True, **options)
    listed = {key: value for key, value in store.items("tenure:limit:") if prefix.encode() in key}
    assert len(listed) == len(limits)
    assert {key: store[key] for key in listed} == {key: asyncio.run(store.aio.get(key)) for key in listed} == listed
    assert store.get_many(list(listed)) == store.snapshot().get_many(listed) == list(listed.values())
    assert store.run(lambda transaction: transaction.get_many(listed)) == list(listed.values())
    assert all(key in store and store.ttl(key) > 0 for key in listed)
    first, *rest = listed
    assert (store.delete(first), store.delete(*rest)) == (1, len(rest))
    assert all(store.limit(name, 1, exact=True, **options) for name, options in limits)


@pytest.mark.long
def test_group_that_is_down_holds_up_no_settings_and_no_schedules_of_the_others(tmp_path, monkeypatch):
    pydantic = pytest.importorskip("pydantic")
    monkeypatch.setattr("tenure._services.schedules.runner.SETTLING_S", 0)
    prefix, (*keys, _) = setting_keys()
    alias, field = (key.removeprefix(prefix) for key in keys)
    aliased = pydantic.create_model("Flags", **{field: (int, pydantic.Field(0, alias=alias))})
    with ServedGroups(tmp_path, (1, 1, 1)) as shop, shop.connect() as store:
        running = store.settings(prefix, model_of(prefix, keys, seen := []))
        validated = store.settings(prefix, aliased)
        *names, lost = declare_in_each_group(store, view := store.of(keys[0]))
        command = ("schedules", "--url", shop.file, "--of", keys[0], "--json", "--timeout", 3)
        assert all(name in run(*command) for name in (*names, lost))
        shop.kill(3)
        store.set_many(dict.fromkeys(keys, b"7"))
        wait_until(lambda: getattr(running, alias) == getattr(validated, field) == 7)
        with shop.connect() as worker:
            assert getattr(worker.settings(prefix, aliased), field) == 7
            assert getattr(worker.settings(prefix, model_of(prefix, keys, seen)), field) == 7
        assert set(seen) == {(0, 0), (7, 7)}
        wait_until(lambda: scraped_schedules(view) == set(names))
        printed = run(*command)
        assert all(text in printed for text in (*names, "the schedules in group 2 are missing"))
        monkeypatch.setattr("tenure.admin.page_groups.INSPECT_TIMEOUT_S", 4)  # the page waits for the dead group
        with tenure.admin.serve(view, token=ADMIN_TOKEN) as endpoint:
            wait_until(lambda: ask(endpoint, "/page/group")[1].get("missing_groups") == [2])
            listing = wait_until(
                lambda: (got := ask(endpoint, "/page/service", {}, BEARER)[1]).get("missing_groups") == [2] and got
            )
        assert {row["name"] for row in listing["schedules"]} == set(names)


def test_abandoned_store_and_its_views_are_freed_without_a_garbage_collection(shop):
    gc.disable()
    try:
        store = shop.connect()
        references = [weakref.ref(store), weakref.ref(store.of("{a}"))]
        del store
        assert [reference() for reference in references] == [None, None]
    finally:
        gc.enable()


COMMAND = """
from django.core.cache import cache
from django.core.management import BaseCommand
from tenure.django import store

locks = [store.lock(f"django-{number}") for number in range(8)]

class Command(BaseCommand):
    def handle(self, **_):
        cache.set_many({f"page/{number}": number for number in range(8)})
        print([lock.owner() is not None for lock in locks], cache.incr("page/7"))
"""


@pytest.mark.long
def test_django_command_shares_the_locks_that_it_declares_at_import_and_has_a_cache(shop, tmp_path):
    pytest.importorskip("django")
    (commands := tmp_path / "app/management/commands").mkdir(parents=True)
    (commands / "report.py").write_text(COMMAND)
    (tmp_path / "project.py").write_text(
        'INSTALLED_APPS = ["tenure.django", "app"]\n'
        'CACHES = {"default": {"BACKEND": "tenure.django.cache.TenureCache"}}\n'
    )

    def manage(url, *arguments):
        variables = os.environ | {"DJANGO_SETTINGS_MODULE": "project", "TENURE_URL": str(url)}
        variables |= {"TENURE_MEMBER_ID": "1"} if url is shop.file else {}
        command = [sys.executable, "-m", "django", *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    with shop.connect() as store:
        for number in range(8):
            store.lock(f"django-{number}", ttl=600).acquire()
        assert manage(f"tenure://{shop.addresses()}", "report") == f"{[True] * 8} 8\n"
    assert "run it with `tenure serve`" in manage(shop.file, "check")
