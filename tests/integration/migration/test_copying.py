"""One-off `tenure import` and `tenure export` against real servers."""

import contextlib
import dataclasses
import gzip
import io
import itertools
import os
import random
import signal
import subprocess

import pytest
import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.progress_notes import Notes
from tests.harness.skips import installed
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure.migration import copying, decoder, server
from tenure.migration.dump_file import DumpFile
from tenure.migration.report import MigrationError, Report
from tenure.migration.values import normalize_value, now_ms

from .data import LIBRARY, ask_all, assert_equal, fill
from .imports import copy, saved
from .servers import OTHER_PROGRAMS, PROGRAMS, client_of, tenure


@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.parametrize("way", ["server", "file", "gzip"])
def test_every_type_and_encoding_is_imported(start, member, program, way, tmp_path):
    source = start(program, "--maxmemory-policy", "allkeys-lru" if way == "file" else "allkeys-lfu")
    fill(source)
    (tmp_path / "dump.rdb.gz").write_bytes(gzip.compress(saved(source).read_bytes()))
    report = copy({"server": source.url, "file": source.dump_file, "gzip": tmp_path / "dump.rdb.gz"}[way], member)
    assert report == Report(assert_equal(source, member))
    assert not source.knows("FCALL") or member("FCALL one 0") == 1


@pytest.mark.parametrize("program", PROGRAMS)
def test_export_works_to_a_server_and_to_a_loadable_rdb_file(start, member, program, tmp_path):
    target = start(program)
    fill(member)
    if not target.knows("FCALL"):
        assert "too old" in tenure("export", member.url, target.url, code=2)
        return
    assert copy(member.url, target) == Report(assert_equal(member, target))
    output = tenure("export", member.url, tmp_path / "dump.rdb.gz")
    (tmp_path / "dump.rdb").write_bytes(gzip.decompress((tmp_path / "dump.rdb.gz").read_bytes()))
    loaded = start(program, "--dir", str(tmp_path))
    assert output == f"{assert_equal(member, loaded)} keys copied, 0 not copied, 0 different\n"
    assert target("FCALL one 0") == loaded("FCALL one 0") == 1
    with pytest.raises(MigrationError, match=r"exists.*--replace"):
        copying.copy_to_file(member.url, tmp_path / "dump.rdb", Notes(), replace=False, check=True)


def test_repeated_import_copies_missing_keys_and_keeps_differing_ones(start, member):
    source = start()
    source("MSET same 1 missing 2 changed 3")
    member("MSET same 1 changed mine")
    for one in (source, member):
        one("FUNCTION LOAD", LIBRARY)
    output = tenure("import", source.url, member.url, code=1)
    assert output.startswith("not copied: b'changed': BUSYKEY")
    assert output.endswith("2 keys copied, 1 not copied, 0 different\n")
    assert member("MGET missing changed") == [b"2", b"mine"]
    assert copy(source.url, member, replace=True) == Report(3)
    assert member("GET changed") == b"3"


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("to_file", [False, True])
def test_verification_reports_keys_changed_during_the_copy(start, member, to_file, tmp_path):
    source = start()
    fill(source, 10)
    changes = ["SET new 1", "PERSIST session:0", "LSET list:0 0 z", "SADD set:0 z", "HSET hash:0 count 2"]
    changes += [
        "ZINCRBY zset:0 1 a",
        "XACK jobs workers 1-8",
        "PFADD hll:0 z",
        "INCR string:0",
        "XTRIM stream:0 MAXLEN 0",
    ]

    class Meddling(Notes):
        def begin(self, activity, total=None):
            if activity == "comparing":
                ask_all(source, [line.split() for line in changes])

    if to_file:
        report = copying.copy_to_file(source.url, tmp_path / "out.rdb", Meddling(), replace=False, check=True)
    else:
        report = copy(source.url, member, Meddling())
    assert sorted(report.different) == sorted(repr(line.split()[1].encode()) for line in changes)


class At(Notes):
    """Calls `step` when an activity begins."""

    def __init__(self, activity, step):
        self.wanted, self.step = activity, step

    def begin(self, activity, total=None):
        if activity == self.wanted:
            self.step()


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("to_file", [False, True])
def test_copy_fails_if_the_source_restarts_empty(start, member, to_file, tmp_path):
    source = start()
    source("MSET a 1 b 2")
    process = source.info("server")["process_id"]

    def restart():
        os.kill(process, signal.SIGKILL)
        os.waitid(os.P_PID, process, os.WEXITED | os.WNOWAIT)
        start("redis-server", "--port", str(source.port))

    run, target = (copying.copy_to_file, tmp_path / "out.rdb") if to_file else (copying.copy_to_server, member.url)
    with pytest.raises(MigrationError, match="was restarted or replaced during the copy"):
        run(source.url, target, At("copying", restart), replace=False, check=True)
    assert not (tmp_path / "out.rdb").exists()


@pytest.mark.long
def test_keys_deleted_from_the_source_during_the_copy_are_reported(start, member):
    source = start()
    source("MSET a 1 b 2 c 3")
    (reported,) = copy(source.url, member, At("comparing", lambda: source("DEL a b"))).different
    assert reported.startswith("at least 2 keys")


@pytest.mark.long
@pytest.mark.parametrize("to_file", [False, True])
def test_function_libraries_are_compared(start, member, to_file, tmp_path):
    source = start()
    source("FUNCTION LOAD", LIBRARY)
    progress = At("comparing", lambda: source("FUNCTION LOAD REPLACE", LIBRARY.replace("return 1", "return 2")))
    run, target = (copying.copy_to_file, tmp_path / "out.rdb") if to_file else (copying.copy_to_server, member.url)
    report = run(source.url, target, progress, replace=False, check=True)
    assert report.different == ["function library b'#!lua name=one'"]


@pytest.mark.parametrize("program", PROGRAMS)
def test_collections_are_written_in_parts(start, member, program, monkeypatch):
    monkeypatch.setattr(copying, "PART_BYTES", 0)
    source, target = start(program), start(program)
    fill(source, 10)
    source("RPUSH long", *range(2500))
    source("EXPIRE long 7200")
    assert copy(source.url, member) == Report(assert_equal(source, member))
    if target.knows("FCALL"):
        assert copy(member.url, target) == Report(assert_equal(source, target))
    member("RPOP long")
    assert list(copy(source.url, member).refused) == ["b'long'"]


@pytest.mark.long
def test_value_size_limit_applies_to_strings_but_not_collections(start, member):
    source, target = start(), start()
    for n in range(70):
        source("RPUSH list", bytes([n]) * 2**20)
    source("SETRANGE string", 40 << 20, "x")
    report = copy(source.url, member)
    assert (report.copied, list(report.refused), report.different) == (1, ["b'string'"], [])
    assert "exceeds the target's limit" in report.refused["b'string'"]
    assert copy(member.url, target) == Report(1)
    assert target("LINDEX list 69") == bytes([69]) * 2**20


@pytest.mark.long
def test_keys_in_a_database_missing_from_the_target_are_reported(start, member):
    source = start("redis-server", "--databases", "20")
    source("MSET near 1 far 2")
    source("MOVE far 17")
    reason = f"{member.url} has no database 17; to skip the database, add --skip-database 17"
    assert copy(source.url, member) == Report(1, {"b'far' in database 17": reason})
    assert member("KEYS *") == [b"near"]


@pytest.mark.parametrize("program", PROGRAMS)
def test_local_clock_skew_does_not_affect_ttls(start, member, program, monkeypatch, tmp_path):
    source, expected = start(program), Report(1)
    source("SET session 1 EX 1000")
    if source.knows("HEXPIRE"):
        source("HSET hash f v")
        source("HEXPIRE hash 1000 FIELDS 1 f")
        expected.copied += 1
    for module in (copying, decoder, server):
        monkeypatch.setattr(module, "now_ms", lambda: now_ms() + 86_400_000)
    for origin in (source.url, saved(source)):
        member("FLUSHALL")
        assert copy(origin, member) == expected
        assert 900 < member("TTL session") < 1100
        assert expected.copied == 1 or 900 < member("HTTL hash FIELDS 1 f")[0] < 1100
    options = {"replace": False, "check": True, "drop_field_ttls": True}
    assert copying.copy_to_file(member.url, tmp_path / "dump.rdb", Notes(), **options) == expected
    assert 900 < start("redis-server", "--dir", str(tmp_path))("TTL session") < 1100


def test_reading_large_values_does_not_cause_evictions_on_the_source(start, tmp_path):
    source = start("redis-server", "--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru", "--rdbcompression", "no")
    for n in range(100):
        source("SET", n, bytes(100_000))
    report = copying.copy_to_file(source.url, tmp_path / "out.rdb", Notes(), replace=False, check=False)
    assert (report.copied, source.info("stats")["evicted_keys"]) == (100, 0)


def test_piped_redis_cli_dump_is_imported(start, member, tmp_path):
    source, file = start(), tmp_path / "piped.rdb"
    source("SET name some-value")
    piped = subprocess.run(
        [installed("redis-cli"), "-p", str(source.port), "--rdb", "-"], capture_output=True, check=True
    ).stdout
    file.write_bytes(piped.replace(b"some-value", b"same-value"))
    with pytest.raises(MigrationError, match="checksum does not match"):
        copy(file, member)
    file.write_bytes(piped)
    assert copy(file, member) == Report(1)


def test_aof_base_file_is_reported_as_incomplete(start, member):
    source = start("redis-server", "--appendonly", "yes")
    source("SET later 1")
    (base,) = source.dump_file.parent.glob("*/*.base.rdb")
    assert list(copy(base, member).refused.values()) == [copying.AOF_BASE_MESSAGE]


def test_copy_stops_when_the_target_is_out_of_memory(start):
    source = start()
    source.mset({n: bytes(100_000) for n in range(40)})
    with (
        LocalCluster(1, redis=True, config=dataclasses.replace(STABLE, max_memory_bytes=1 << 20)) as small,
        client_of(small.leader.engine) as target,
        pytest.raises(MigrationError, match=r"stopped accepting writes after \d+ keys: OOM"),
    ):
        copy(source.url, target)


def test_corrupt_rdb_file_is_rejected_before_anything_is_written(start, member, tmp_path):
    source = start()
    source("SET name some-value")
    whole = saved(source).read_bytes()
    at = whole.index(b"\x00\x04name")
    for data, message in (
        (b"", "byte 0: it is not an RDB file"),
        (whole[: at + 9], f"byte {at}, key b'name': unexpected end of data"),
        (whole[:at] + b"\x63" + whole[at + 1 :], f"byte {at}: type 99 of RDB version"),
        (whole.replace(b"some-value", b"same-value"), "checksum does not match"),
        (whole + b"*1\r\n$4\r\nPING\r\n", "append-only file"),
        (gzip.compress(whole)[:-12], "ended before"),
    ):
        (tmp_path / "bad.rdb").write_bytes(data)
        with pytest.raises(MigrationError, match=message):
            copy(tmp_path / "bad.rdb", member)
    assert member("DBSIZE") == 0
    (tmp_path / "unchecked.rdb").write_bytes(whole[:-8] + bytes(8))
    assert copy(tmp_path / "unchecked.rdb", member) == Report(1)


def test_fuzzed_rdb_file_raises_only_migration_error(start):
    source, rng, refused = start(), random.Random(1), 0
    fill(source, 10)
    source.delete("dense", *source("KEYS large*"))
    whole = saved(source).read_bytes()[:-8]
    for _ in range(1000):
        data = bytearray(whole)
        data[rng.randrange(len(data))] = rng.randrange(256)
        try:
            for entry in DumpFile(io.BytesIO(data + bytes(8)), "dump", 0).entries(Notes(), "reading"):
                normalize_value(entry.value)
        except MigrationError:
            refused += 1
    assert refused > 100


def test_passwords_are_used_and_never_shown(start, member):
    source = start()
    source("SET a 1")
    source("CONFIG SET requirepass sesame")
    for wrong in (source.url, source.url.replace("//", "//:secret@"), f"{source.url}?password=secret", "none.rdb"):
        with pytest.raises(MigrationError) as failure:
            copy(wrong, member)
        assert "secret" not in str(failure.value)
    assert copy(source.url.replace("//", "//:sesame@"), member) == Report(1)


@pytest.fixture
def redis_cluster(start):
    """The two primaries of a Redis Cluster."""
    buses = [str(free_port()) for _ in range(2)]
    one, other = nodes = [start("redis-server", "--cluster-enabled", "yes", "--cluster-port", bus) for bus in buses]
    one("CLUSTER ADDSLOTSRANGE 0 8000")
    other("CLUSTER ADDSLOTSRANGE 8001 16383")
    one("CLUSTER MEET 127.0.0.1", other.port, buses[1])
    wait_until(lambda: all(b"cluster_state:ok" in node("CLUSTER INFO") for node in nodes))
    one.bus = buses[0]
    return nodes


def fill_cluster(nodes):
    """Write 40 keys, some to each node."""
    for number, node in itertools.product(range(40), nodes):
        with contextlib.suppress(redis.ResponseError):  # the key belongs to the other node
            node("SET", f"key {number}", number)
    assert all(node("DBSIZE") for node in nodes)


def test_import_from_any_node_of_a_redis_cluster_copies_all_primaries(redis_cluster, start, member, tmp_path):
    one, other = redis_cluster
    fill_cluster(redis_cluster)
    other("FUNCTION LOAD", LIBRARY)
    replica = start("redis-server", "--cluster-enabled", "yes", "--cluster-port", str(free_port()))
    replica("CLUSTER MEET 127.0.0.1", one.port, one.bus)
    wait_until(lambda: len(replica("CLUSTER SLOTS")) == 2)
    replica("CLUSTER REPLICATE", one("CLUSTER MYID"))
    for node in (one, other, replica):
        member("FLUSHALL")
        assert copy(node.url, member) == Report(40)
        assert (member("DBSIZE"), member("FCALL one 0")) == (40, 1)
    assert copy(one.url, member) == Report(40)  # as in a script that imports from each primary
    assert tenure("export", one.url, tmp_path / "dump.rdb").startswith("40 keys copied")


def test_import_refuses_a_redis_cluster_whose_keys_it_could_miss(redis_cluster, member):
    one, other = redis_cluster
    fill_cluster(redis_cluster)
    for node in redis_cluster:
        node("ACL SETUSER reader on >sesame ~* +@all -cluster|slots")
    with pytest.raises(MigrationError, match=r"needs the permissions \+cluster\|slots"):
        copy(one.url.replace("//", "//reader:sesame@"), member)
    other("CLUSTER SETSLOT 1 IMPORTING", one("CLUSTER MYID"))
    with pytest.raises(MigrationError, match="is moving slots"):
        copy(one.url, member)
    assert member("DBSIZE") == 0


def test_import_fails_if_a_redis_cluster_moves_a_slot_meanwhile(redis_cluster, member):
    one, other = redis_cluster
    fill_cluster(redis_cluster)

    class Resharding(Notes):
        def begin(self, activity, total=None):
            if activity == "comparing":
                other("CLUSTER SETSLOT 1 IMPORTING", one("CLUSTER MYID"))
                for node in (other, one):
                    node("CLUSTER SETSLOT 1 NODE", other("CLUSTER MYID"))

    with pytest.raises(MigrationError, match="moved slots during the copy"):
        copy(one.url, member, Resharding())


def test_export_distributes_keys_across_a_redis_cluster(redis_cluster, member):
    one, other = redis_cluster
    fill(member)
    for key in ("a", "b", "{a}tagged"):
        member("RPUSH", key, *range(20_000))
    report = copy(member.url, one)
    assert (list(report.refused), report.different) == (["b'elsewhere' in database 3"], [])
    assert one("DBSIZE") + other("DBSIZE") == member("DBSIZE") == report.copied
    assert one("FCALL one 0") == other("FCALL one 0") == 1


@pytest.mark.parametrize("program", OTHER_PROGRAMS)
@pytest.mark.parametrize("way", ["server", "file"])
def test_unsupported_types_from_newer_servers_are_reported_by_name(start, member, program, way):
    source = start(program)
    if not source.knows("HEXPIRE"):
        pytest.skip("this server has nothing that tenure lacks")
    source("SET plain 1")
    lacking = {}
    for line, reason in (
        ("VADD v VALUES 2 1 1 e", "module type vectorset"),
        ("ARINSERT a 1 2.5 x longer-text", "array"),
    ):
        if source.knows(line.split()[0]):
            source(line)
            lacking[repr(line.split()[1].encode())] = reason
    if source.knows("XNACK"):
        id = source("XADD jobs IDMP producer first * f v")
        source("XGROUP CREATE jobs workers 0")
        source("XREADGROUP GROUP workers w STREAMS jobs >")
        assert member("RESTORE scratch 0", source("DUMP jobs")) == b"OK"
        source("XNACK jobs workers FAIL IDS 1", id)
        with pytest.raises(redis.ResponseError, match="Bad data"):
            member("RESTORE scratch 0", source("DUMP jobs"), "REPLACE")
        member("DEL scratch")
    origin = source.url if way == "server" else saved(source)
    refused = copy(origin, member).refused
    assert refused.keys() == lacking.keys()
    assert all(reason in refused[key] for key, reason in lacking.items())
    source("DEL v a")
    assert_equal(source, member)


@pytest.mark.parametrize("program", OTHER_PROGRAMS)
def test_restore_accepts_the_rdb_values_of_newer_servers(start, member, program):
    source = start(program)
    if not source.knows("FCALL"):
        pytest.skip("this server is older")
    fill(source, 10)
    for key in source("KEYS *"):
        assert member("RESTORE", key, max(source("PEXPIRETIME", key), 0), source("DUMP", key), "ABSTTL") == b"OK"
    member("FUNCTION RESTORE", source("FUNCTION DUMP"))
    assert member("FCALL one 0") == 1
    assert copy(source.url, member) == Report(assert_equal(source, member))
