"""What a single import or export copies, keeps, refuses and reports. The servers are simulated."""

import io

import pytest

pytest.importorskip("redis")

from tenure._services.settings.secrets import MARK_PREFIX
from tenure.migration import copying
from tenure.migration.copying import (
    FIELD_TTLS_ERROR,
    LEFTOVER_KEY_MESSAGE,
    NEWER_FILE_WARNING,
    PRIMARY_WAIT_S,
    UNCOPIED_DATA_LABEL,
    UPGRADE_TARGET_HINT,
    copy_to_file,
    copy_to_server,
    matches,
)
from tenure.migration.dump_file import DumpFile, records
from tenure.migration.held_ttls import HOLD_OFFSET_MS
from tenure.migration.parts import PART_BYTES
from tenure.migration.report import MigrationError, NothingFound, Report
from tenure.migration.unfinished import CHECKPOINT_KEY, COPYING
from tenure.migration.values import Collection, Entry

from .simulated_servers import START_S, Killed

LIBRARY, OTHER_VERSION = b"#!lua name=shop\nreturn 1", b"#!lua name=shop\nreturn 2"
LIBRARY_LABEL = "function library b'#!lua name=shop'"
NOW_MS, HELD_S = START_S * 1000, HOLD_OFFSET_MS // 1000


def hash_of(**ttls_ms):
    """Return a hash with these fields. Each expires after its number of milliseconds, or never if that is 0."""
    elements = [word for name in ttls_ms for word in (name.encode(), b"v")]
    return Collection("hash", elements, {name.encode(): NOW_MS + ms for name, ms in ttls_ms.items() if ms})


@pytest.fixture(autouse=True)
def stock(source):
    source.set("a")


@pytest.fixture
def copy(world, source, target):
    def copy(origin=source.url, *, replace=False, check=True, **options):
        return copy_to_server(str(origin), target.url, world, replace=replace, check=check, **options)

    return copy


@pytest.fixture
def export(world, source, tmp_path):
    def export(name="dump.rdb", *, replace=False, check=True, **options):
        return copy_to_file(source.url, tmp_path / name, world, replace=replace, check=check, **options)

    return export


@pytest.fixture(params=["to a server", "to a file"])
def either(request, copy, export):
    return copy if request.param == "to a server" else export


@pytest.fixture
def dump(tmp_path):
    """Write a dump with these entries and metadata, and without a checksum."""

    def dump(*entries, **metadata):
        fields = {name.replace("_", "-").encode(): value for name, value in metadata.items()}
        (path := tmp_path / "made.rdb").write_bytes(b"".join(records([], entries, fields)) + bytes(8))
        return path

    return dump


@pytest.mark.parametrize("name", [None, "dump.rdb", "dump.rdb.gz"])
@pytest.mark.parametrize("skew_ms", [0, 60_000])
def test_keys_ttls_and_functions_arrive(world, source, target, copy, export, tmp_path, name, skew_ms):
    source.libraries, source.skew_ms, target.skew_ms = [LIBRARY], skew_ms, skew_ms
    source.set("b", ttl_s=30, database=2)
    source.set("h", hash_of(f=30_000 + skew_ms, g=0))
    if name is not None:
        assert export(name) == Report(copied=3)
        assert (tmp_path / name).read_bytes().startswith(b"REDIS") == (name == "dump.rdb")
    assert (copy(tmp_path / name) if name else copy()) == Report(copied=3)
    assert (target.contents(), target.expiry_s("b", 2), target.libraries) == (source.contents(), 30, [LIBRARY])
    assert (target.keys[0, b"a"][1], world.notes) == (None, [NEWER_FILE_WARNING] * bool(name))
    assert not source.connections | target.connections


def test_field_ttls_can_be_dropped(world, source, target, copy, export, tmp_path):
    source.set("h", hash_of(f=30_000))
    assert (export(drop_field_ttls=True), copy(tmp_path / "dump.rdb")) == (Report(copied=2),) * 2
    assert (copy(drop_field_ttls=True), target.contents()["h"], world.notes) == (Report(copied=2), hash_of(f=0), [])


@pytest.mark.parametrize("replace", [False, True])
def test_what_differs_in_the_target_is_overwritten_only_with_replace(source, target, copy, replace):
    source.libraries, target.libraries = [LIBRARY], [OTHER_VERSION]
    for key, value, ttl_s in [("same", "1", None), ("value", "2", None), ("ttl", "1", 100)]:
        source.set(key)
        target.set(key, value, ttl_s)
    target.set("own")
    report = copy(replace=replace)
    assert (report.copied, report.different) == (4 if replace else 2, [])
    assert list(report.refused) == ([] if replace else ["b'value'", "b'ttl'", LIBRARY_LABEL])
    assert (target.contents()["value"], target.contents()["own"]) == ("1" if replace else "2", "1")
    assert target.libraries == [LIBRARY if replace else OTHER_VERSION]


def test_repeated_copy_counts_what_is_already_there(source, copy):
    source.libraries = [LIBRARY]
    assert copy() == copy() == Report(copied=1)


def test_existing_file_is_overwritten_only_with_replace(export):
    export()
    with pytest.raises(MigrationError, match="add --replace"):
        export()
    assert export(replace=True) == Report(copied=1)


@pytest.mark.parametrize("option", ["skip_databases", "cache_databases", None])
def test_target_that_gains_groups_gets_other_databases_only_as_caches(world, source, target, copy, option):
    target.groups = 2
    source.set("b", database=1)
    report = copy(**{option: [1]} if option else {})
    assert list(report.refused) == ["b'b' in database 1"] * (option is None)
    assert ("1:b" in target.contents(), len(world.notes)) == (option == "cache_databases", option is not None)


def test_source_with_groups_keeps_all_its_databases(source, target, copy):
    source.is_tenure, source.groups, source.versions, target.groups, target.versions = True, 2, [1, 1], 3, [1, 1, 1]
    source.set("b", database=1)
    assert copy() == Report(copied=2)


def test_skipped_database_is_not_read(world, source, either):
    source.set("b", database=1)
    assert (either(skip_databases=[1]), source.dumps("b")) == (Report(copied=1), 0)
    assert world.count("left out: database 1 with 1 keys") == 1


# ------------------------------------------------------------------------------------------------------------- refusals


@pytest.mark.parametrize(
    ("side", "setting", "value", "reason"),
    [
        ("source", "errors", {"DUMP b": "NOPERM"}, "NOPERM"),
        ("target", "errors", {"RESTORE b": "ERR bad payload"}, "ERR bad payload"),
        ("target", "databases", 2, "has no database 2; to skip the database, add --skip-database 2"),
        ("target", "max_bytes", 50, "exceeds the target's limit"),
    ],
)
def test_key_that_cannot_be_copied_is_reported_once_and_stops_no_other(
    world, source, target, copy, side, setting, value, reason
):
    source.set("b", "x" * 60, database=2)
    source.set("c", database=1)
    setattr(getattr(world, side), setting, value)
    report = copy()
    assert (report.copied, report.different, sorted(target.contents())) == (2, [], ["1:c", "a"])
    assert [reason in text for text in report.refused.values()] == ["b'b' in database 2" in report.refused] == [True]


def test_export_reports_a_key_that_it_cannot_read_once(source, export):
    source.set("b")
    source.errors["DUMP a"] = "NOPERM"
    report = export()
    assert (report.copied, list(report.refused), report.different) == (1, ["b'a'"], [])


@pytest.mark.parametrize("error", ["OOM no memory", "READONLY replica", "MISCONF no disk", "NOAUTH sign in"])
def test_error_that_would_affect_all_keys_ends_the_copy(source, target, copy, error):
    source.set("b")
    target.errors["RESTORE b"] = error
    with pytest.raises(MigrationError, match=f"after 1 keys: {error}"):
        copy()


def test_old_target_is_refused(target, copy):
    target.redis_version = "6.2.0"
    with pytest.raises(MigrationError, match="too old"):
        copy()
    target.redis_version = "7.0.0"
    assert copy() == Report(copied=1)


@pytest.mark.parametrize(
    ("value", "version", "is_in_parts"),
    [
        (Collection("list", [bytes(PART_BYTES - 64)]), "7.0.0", False),
        (Collection("list", [bytes(PART_BYTES - 63)]), "7.4.0", True),
        ("x" * (PART_BYTES + 1), "7.0.0", False),
        (hash_of(f=60_000), "7.4", False),
        (hash_of(f=60_000), "7.2.4", True),
    ],
    ids=["list", "large list", "large string", "field TTLs", "field TTLs for Valkey"],
)
@pytest.mark.parametrize("replace", [False, True])
def test_collection_is_written_in_parts_if_restore_cannot_take_it(
    source, target, copy, monkeypatch, value, version, is_in_parts, replace
):
    def write_in_parts(server, *arguments, replace):
        written.append((server.url, *arguments, replace))
        return copying.ErrorReply("ERR unknown command 'HPEXPIREAT'")

    written, target.redis_version = [], version
    monkeypatch.setattr(copying, "write_in_parts", write_in_parts)
    source.set("b", value, ttl_s=100, database=1)
    source.set("c", database=1)
    report = copy(replace=replace, check=False)
    assert written == [(target.url, 1, b"b", value, NOW_MS + 100_000, replace)] * is_in_parts
    assert (report.copied, list(report.refused.values())) == (3 - is_in_parts, [FIELD_TTLS_ERROR] * is_in_parts)


def test_expired_keys_of_a_dump_are_left_out_by_the_clock_of_the_target(target, copy, dump):
    target.skew_ms = 60_000
    entries = [Entry(0, b"%d" % ms, b"", NOW_MS + ms) for ms in (30_000, 90_000)]
    assert copy(dump(*entries, Entry(0, b"h", hash_of(f=1000), None), Entry(0, b"z", b"", None))) == Report(copied=2)
    assert sorted(target.contents()) == ["90000", "z"]


# ------------------------------------------------------------------------------------------ empty or incomplete sources


@pytest.mark.parametrize(
    ("contents", "options", "error"),
    [
        (None, {}, "check the address"),
        (None, {"allow_empty": True}, None),
        (None, {"skip_databases": [1]}, "check the address"),
        ("library", {}, None),
        ("unreadable", {}, None),
        ("skipped", {"skip_databases": [1]}, "check --skip-database"),
    ],
)
def test_source_without_anything_to_copy_or_report_is_an_error(source, either, tmp_path, contents, options, error):
    source.restart()
    source.errors["DUMP unreadable"] = "NOPERM"
    if contents == "library":
        source.libraries = [LIBRARY]
    elif contents:
        source.set(contents, database=1)
    if error:
        with pytest.raises(NothingFound, match=error):
            either(**options)
        assert not list(tmp_path.iterdir())
    else:
        assert either(**options).copied == 0


def test_source_with_only_cached_results_can_be_imported_but_replaces_no_dump(source, copy, export):
    source.restart(**{"tenure:cached:price": "1"})
    assert copy() == Report()
    with pytest.raises(NothingFound, match="only results of `cached`"):
        export(replace=True)


def test_empty_damaged_or_missing_dump_is_an_error(copy, dump, tmp_path):
    with pytest.raises(NothingFound, match="only expired ones"):
        copy(dump(Entry(0, b"a", b"", NOW_MS)))
    (path := dump(Entry(0, b"a", b"", None))).write_bytes(path.read_bytes()[:-1] + b"\1")
    with pytest.raises(MigrationError, match="damaged"):
        copy(path)
    with pytest.raises(MigrationError, match=r"missing\.rdb"):
        copy(tmp_path / "missing.rdb")


def test_dump_that_lacks_writes_is_reported(copy, dump):
    assert list(copy(dump(aof_base=b"1")).refused) == ["the writes in the .incr.aof files"]
    assert copy(dump(Entry(1, CHECKPOINT_KEY, COPYING, None))) == Report(copied=1)
    assert list(copy(dump(Entry(0, CHECKPOINT_KEY, COPYING, None))).refused) == [UNCOPIED_DATA_LABEL]


def test_skipped_database_of_a_dump_stops_no_other(target, copy, dump):
    copy(dump(*(Entry(database, b"a", b"1", None) for database in range(3))), skip_databases=[1])
    assert sorted(target.contents()) == ["2:a", "a"]


def test_source_with_an_unfinished_import_is_reported_and_gets_its_real_ttls(source, target, copy):
    source.do("SET", CHECKPOINT_KEY, COPYING)
    source.set("held", ttl_s=100 + HELD_S)
    assert (list(copy().refused), target.expiry_s("held"), target.checkpoint) == ([UNCOPIED_DATA_LABEL], 100, None)


def test_groups_and_functions_that_are_out_of_reach_are_named(world, source, target, copy):
    source.is_tenure, source.errors["FUNCTION"] = True, "NOPERM no"
    source.info |= {"groups": 2, "keys_of_other_groups": 7}
    target.info["groups"] = 3
    assert list(copy().refused) == ["7 keys of the other groups"]
    assert [world.count(text) for text in ("has 2 groups", "has 3 groups", "functions are not copied")] == [1, 1, 1]


@pytest.mark.parametrize(
    ("link", "then", "waits_s", "is_reported"),
    [
        ("up", "up", 2, False),
        ("silent", "up", 5, False),
        ("silent", None, 5, False),
        ("silent", "down", 5, True),
        ("silent", "silent", PRIMARY_WAIT_S, True),
        ("down", "up", 0, True),
    ],
)
def test_replica_is_complete_only_if_it_hears_from_its_primary(world, source, either, link, then, waits_s, is_reported):
    source.primary = link
    world.at(5, setattr, source, "primary", then)
    assert list(either().refused) == ["the primary's latest writes"] * is_reported
    assert (waits_s <= world.now_s < waits_s + 0.5, world.count("is a replica")) == (True, link != "down")


# --------------------------------------------------------------------------------------------- changes during the copy

CHANGES = {
    "value": (lambda source: source.set("a", "2"), "b'a'", "b'a'"),
    "ttl": (lambda source: source.set("a", ttl_s=100), "b'a'", "b'a'"),
    "new key": (lambda source: source.set("b", database=1), *["b'b' in database 1"] * 2),
    "deletion": (lambda source: source.do("DEL", "a"), "at least 1 keys that disappeared", "b'a'"),
    "library": (lambda source: source.libraries.append(LIBRARY), LIBRARY_LABEL, LIBRARY_LABEL),
}


@pytest.mark.parametrize("change", CHANGES)
def test_change_of_the_source_is_reported(world, source, either, export, change):
    act, *labels = CHANGES[change]
    source.set("expiring", ttl_s=100)
    source.set("h", hash_of(f=100_000))
    world.when("comparing", act, source)
    if change == "new key" and either is not export:  # the databases are listed before the activity is shown
        source.set("first", database=1)
    assert either().different[0].startswith(labels[either is export])


def test_keys_that_expire_during_the_copy_are_no_difference(world, source, copy):
    source.set("expiring", ttl_s=1)
    source.set("h", hash_of(f=1000))
    world.when("comparing", world.pass_time, 2)
    world.when("comparing", source.do, "DEL", "h")  # with its last field
    assert copy() == Report(copied=3)


def test_copy_is_not_compared_without_the_check(world, source, either):
    assert (either(check=False), "comparing" in world.activities) == (Report(copied=1), False)


def test_restart_of_the_source_fails_the_copy(world, source, either, tmp_path):
    world.when("copying", source.restart)
    with pytest.raises(MigrationError, match="restarted or replaced"):
        either()
    assert not list(tmp_path.iterdir())


# ------------------------------------------------------------------------------------------------- an unfinished target


def test_unfinished_import_is_taken_over_only_with_replace_and_loses_no_key(world, target, copy):
    target.do("SET", CHECKPOINT_KEY, "history-1 20 0")
    target.set("a", "old")
    target.set("left", ttl_s=100 + HELD_S, database=1)
    target.set("expiring", ttl_s=1 + HELD_S)
    with pytest.raises(MigrationError, match="add --replace"):
        copy()
    world.when("copying", world.kill)
    with pytest.raises(Killed):
        copy(replace=True)
    assert target.checkpoint == COPYING  # or the first import could resume, and apply writes twice
    assert copy(replace=True) == Report(copied=1, different=[f"b'left' in database 1 ({LEFTOVER_KEY_MESSAGE})"])
    assert (target.contents()["a"], target.expiry_s("left", 1), target.checkpoint) == ("1", 100, None)


# ------------------------------------------------------------------------------------------- between two tenure stores


@pytest.mark.parametrize("through_file", [False, True])
@pytest.mark.parametrize(("is_source", "is_target"), [(True, True), (True, False), (False, True)])
def test_versions_and_marks_move_only_between_tenure_stores(
    source, target, copy, export, tmp_path, through_file, is_source, is_target
):
    source.is_tenure, target.is_tenure, source.versions = is_source, is_target, [500]
    source.held = [MARK_PREFIX + b"a", b"report"]
    assert (export() and copy(tmp_path / "dump.rdb") if through_file else copy()) == Report(copied=1)
    moves = is_source and is_target
    # A dump without a version may be an older release's export.
    assert target.versions == [501 if moves else 2 if through_file and is_target else 1]
    assert [b"report" in request for request in target.lock_requests] == [False, True][: moves * (2 - through_file)]


def test_export_records_the_highest_version_of_any_group(world, source, export, tmp_path):
    source.is_tenure, source.groups, source.versions = True, 2, [7, 9]
    export()
    file = DumpFile(io.BytesIO((tmp_path / "dump.rdb").read_bytes()), "dump", 0)
    assert (len(list(file.entries(world, ""))), file.data_version) == (1, 9)


@pytest.mark.parametrize(
    ("versions", "error", "reason"),
    [
        ([501, 502], "ERR unknown command", None),
        ([501, 500], "ERR unknown command", UPGRADE_TARGET_HINT),
        ([1, 1], "ERR not now", "may go down: not now"),
    ],
)
def test_target_that_cannot_skip_versions_refuses_a_server_but_takes_a_file(
    world, source, target, copy, export, tmp_path, versions, error, reason
):
    source.is_tenure, source.versions = True, [500]
    target.groups, target.versions, target.errors["TENURE.JUMP"] = 2, versions, error
    if reason:
        with pytest.raises(MigrationError, match=reason):
            copy()
        assert target.keys == {}
    else:
        assert copy() == Report(copied=1)
    assert (export(), copy(tmp_path / "dump.rdb")) == (Report(copied=1),) * 2
    assert world.count(reason or "warning") == bool(reason)


# ------------------------------------------------------------------------------------------------------------- equality


@pytest.mark.parametrize(
    ("expected_ms", "found_ms", "is_equal"),
    [(None, None, True), (None, 9000, False), (9000, None, False), (9000, 11_000, True), (11_001, 9000, False)],
)
def test_ttls_may_differ_by_two_seconds(world, expected_ms, found_ms, is_equal):
    expected, found = (Entry(0, b"a", b"1", ms and NOW_MS + ms) for ms in (expected_ms, found_ms))
    assert (matches(expected, found), matches(expected, found._replace(value=b"2"))) == (is_equal, False)


@pytest.mark.parametrize(
    ("value", "ttl_ms", "may_be_missing"),
    [
        (b"1", None, False),
        (b"1", 2000, True),
        (b"1", 2001, False),
        (hash_of(a=2000, b=1), None, True),
        (hash_of(a=2001, b=1), None, False),
        (hash_of(a=0, b=1), None, False),
    ],
)
def test_only_a_key_that_is_about_to_expire_may_be_missing(world, value, ttl_ms, may_be_missing):
    assert matches(Entry(0, b"a", value, ttl_ms and NOW_MS + ttl_ms), None) == may_be_missing


@pytest.mark.parametrize(
    ("one", "other", "is_equal"),
    [
        (hash_of(a=0, b=100), hash_of(a=0), True),
        (hash_of(a=0, b=60_000), hash_of(a=0), False),
        (hash_of(a=0, b=100), hash_of(a=0, b=0), False),
        (hash_of(a=60_000, b=0), hash_of(a=62_000, b=0), True),
        (hash_of(a=60_000), hash_of(a=62_001), False),
        (hash_of(a=60_000), Collection("hash", [b"a", b"other"], {b"a": NOW_MS + 60_000}), False),
        (hash_of(a=0, b=100), Collection("zset", [b"a", b"v"]), False),
        (hash_of(a=100), b"v", False),
    ],
)
def test_hashes_may_differ_only_in_fields_that_are_about_to_expire(world, one, other, is_equal):
    one, other = (Entry(0, b"a", value, None) for value in (one, other))
    assert (matches(one, other), matches(other, one)) == (is_equal, is_equal)
