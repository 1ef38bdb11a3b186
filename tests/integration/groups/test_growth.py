"""An import into another number of groups keeps what limits, schedules and locks remember."""

import itertools

import pytest
from tests.harness.group_commands import follow
from tests.harness.progress_notes import Notes
from tests.harness.served_groups import ServedGroups

from tenure._api.codec import encode
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX
from tenure.errors import LockNotHeld, Timeout
from tenure.migration.copying import copy_to_file, copy_to_server

MONTH_S = 30 * 86400
# With names of one length, a copy by the slot of the whole key can be right by chance.
LIMITS = [(f"login/{'x' * length}", {"per": MONTH_S, "sliding": length % 2 == 1}) for length in range(12)]
numbers = itertools.count()


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    with (
        ServedGroups(tmp_path_factory.mktemp("one"), (1,)) as one,
        ServedGroups(tmp_path_factory.mktemp("two"), (1, 1)) as two,
    ):
        yield one, two


@pytest.fixture
def one(stores):
    return stores[0].emptied()


@pytest.fixture
def two(stores):
    return stores[1].emptied()


def copy(source, target, notes=None):
    return copy_to_server(source.url(1), target.url(1), Notes() if notes is None else notes, replace=False, check=True)


def follow_and_switch(source, target, notes=None):
    return follow(source.url(1), target, notes=notes)


def remaining(store):
    return [store.peek_limit(name, 10, **options).remaining for name, options in LIMITS]


@pytest.mark.parametrize("transfer", [copy, follow_and_switch])
@pytest.mark.parametrize("grows", [True, False])
def test_limits_keep_their_counts(one, two, transfer, grows):
    source, target = (one, two) if grows else (two, one)
    with source.connect() as old, target.connect() as new:
        for name, options in LIMITS:
            assert old.limit(name, 10, cost=7, **options)
        report = transfer(source, target)
        assert (report.copied, report.refused, report.different) == (len(LIMITS), {}, [])
        assert remaining(new) == [3] * len(LIMITS)


def test_late_counts_and_resets_are_followed(one, two):
    with one.connect() as old, two.connect() as new:

        def count():
            for name, options in LIMITS:
                assert old.limit(name, 10, cost=4, **options)

        def reset_some():
            for name, options in LIMITS[:6]:
                old.reset_limit(name, per=options["per"])

        follow(one.url(1), two, count, lambda: None, reset_some)
        assert remaining(new) == [10] * 6 + [6] * 6


def test_counts_pass_through_an_exported_file(one, two, tmp_path):
    with two.connect() as store:
        for name, options in LIMITS:
            assert store.limit(name, 10, cost=7, **options)
        copy_to_file(two.url(1), file := tmp_path / "keys.rdb", Notes(), replace=False, check=True)
    with two.emptied().connect() as store:
        copy_to_server(str(file), two.url(1), Notes(), replace=False, check=True)
        assert remaining(store) == [3] * len(LIMITS)


def test_schedule_and_its_request_go_to_the_group_of_the_record(one, two):
    names = [b"x" * length for length in range(1, 9)]
    with one.connect() as old, two.connect() as new:
        old.set_many({prefix + name: b"{}" for name in names for prefix in (RECORD_PREFIX, REQUEST_PREFIX)})
        assert copy(one, two).copied == 2 * len(names)
        for name in names:
            home = new._groups.owner_of(RECORD_PREFIX + name)
            assert home.query([b"EXISTS", RECORD_PREFIX + name, REQUEST_PREFIX + name], None) == 2


def test_schedule_that_was_declared_in_another_group_is_found_but_a_second_of_its_name_is_reported(one, two):
    stray, twice = RECORD_PREFIX + b"stray", RECORD_PREFIX + b"twice"
    with two.connect() as old, one.connect() as new:
        for backend in old._groups.backends:
            backend.send(encode([b"SET", twice, b"own" if backend is old._groups.owner_of(twice) else b"other"]), None)
            if backend is not old._groups.owner_of(stray):
                backend.send(encode([b"SET", stray, b"found"]), None)
        report = copy(two, one)
        assert dict(new.items()) == {stray: b"found", twice: b"own"}
    assert list(report.refused) == [repr(twice)]


@pytest.mark.parametrize("transfer", [copy, follow_and_switch])
def test_detached_holds_stay_taken_and_the_import_says_that_their_tickets_end(one, two, transfer):
    name, notes = f"job/{next(numbers)}", Notes()
    holds = [
        lambda store: store.lock(name, ttl=600, timeout=0),
        lambda store: store.ephemeral(name, b"agent", ttl=600, timeout=0),
        lambda store: store.semaphore(name, 1, ttl=600, timeout=0),
    ]
    with one.connect() as old, two.connect() as new:
        tickets = [hold(old).acquire().detach() for hold in holds]
        with old.lock(f"{name}/released"):
            pass
        assert transfer(one, two, notes).refused == {}
        assert any("tickets are not valid" in note for note in notes)
        assert new[name] == b"agent"
        for hold, ticket in zip(holds, tickets, strict=True):
            with pytest.raises(Timeout):
                hold(new).acquire()
            with pytest.raises(LockNotHeld):
                hold(new).renew(ticket)
        with new.lock(f"{name}/released", timeout=0):
            pass
