"""Import sources that are old, empty or not RDB files."""

import bz2
import gzip
import lzma
import os
import shutil
import struct

import pytest
from tests.harness.ports import free_port
from tests.harness.progress_notes import Notes
from tests.harness.waiting import wait_until

from tenure.migration import copying, encoder
from tenure.migration.report import MigrationError, Report
from tenure.migration.values import now_ms

from .backups import back_up
from .data import LIBRARY, assert_equal
from .imports import abandon, copy, follow, saved
from .servers import OTHER_PROGRAMS, tenure


def dump_of(folder, version, *records):
    """A file with these records in database 0, and without a checksum."""
    checksum = bytes(8) if version >= 5 else b""
    (folder / "dump.rdb").write_bytes(b"REDIS%04d\xfe\x00%b\xff%b" % (version, b"".join(records), checksum))
    return folder / "dump.rdb"


def record(type, key, body):
    return bytes([type]) + encoder.encode_string(key) + body


def zipmap(pairs, unused=0):
    def size(data):
        return bytes([len(data)]) if len(data) < 254 else b"\xfe" + struct.pack("<I", len(data))

    entries = (size(one) + one + size(other) + bytes([unused]) + other + b"\xff" * unused for one, other in pairs)
    return encoder.encode_string(bytes([min(len(pairs), 254)]) + b"".join(entries) + b"\xff")


def ziplist(*elements):
    sizes = [0, *(len(one) + 2 for one in elements)]
    body = b"".join(bytes([before, len(one)]) + one for before, one in zip(sizes, elements, strict=False))
    header = struct.pack("<IIH", len(body) + 11, len(body) + 10 - sizes[-1], len(elements))
    return encoder.encode_string(header + body + b"\xff")


def test_legacy_encodings_are_decoded_as_redis_does(start, member, tmp_path):
    file = dump_of(
        tmp_path,
        3,
        record(1, b"linked list", b"\x02\x01a\xc0\x07"),
        record(3, b"scores as text", b"\x03\x01a\x031.5\x01b\xfe\x01c\xff"),
        record(9, b"zipmap", zipmap([(b"f", b"v"), (b"", b"")], unused=3)),
        record(9, b"long zipmap", zipmap([(b"f" * size, b"v" * size) for size in (252, 253, 254, 255, 70_000)])),
        record(9, b"wide zipmap", zipmap([(b"%d" % n, b"v") for n in range(300)])),
        record(10, b"ziplist", ziplist(b"a", b"b")),
        record(12, b"sorted ziplist", ziplist(b"a", b"0.5")),
        record(13, b"hash ziplist", ziplist(b"f", b"v")),
        record(14, b"quicklist", b"\x02" + ziplist(b"a") + ziplist(b"b")),
        b"\xfd" + struct.pack("<i", now_ms() // 1000 + 7200) + record(0, b"expiry in seconds", b"\x01v"),
    )
    assert copy(file, member) == Report(10)
    assert assert_equal(start("redis-server", "--dir", str(tmp_path)), member) == 10


@pytest.mark.parametrize("program", [None, *OTHER_PROGRAMS])
def test_field_ttls_in_release_candidate_format_are_imported(start, member, program, tmp_path):
    fields = ((b"lasts", 0), (b"ends", now_ms() + 7_200_000), (b"gone", 1000))
    large = b"".join(encoder.encode_length(date) + encoder.encode_string(name) + b"\x01v" for name, date in fields)
    elements = b"".join(
        bytes([0x80 | len(name)]) + name + bytes([len(name) + 1]) + b"\x81v\x02\xf4" + struct.pack("<qB", date, 9)
        for name, date in (fields[2], fields[1], fields[0])
    )
    small = encoder.encode_string(struct.pack("<IH", len(elements) + 7, 9) + elements + b"\xff")
    file = dump_of(tmp_path, 12, record(22, b"large", b"\x03" + large), record(23, b"small", small))
    assert copy(file, member) == Report(2)
    for key in ("large", "small"):
        assert member(f"HPEXPIRETIME {key} FIELDS 2 lasts ends") == [-1, fields[1][1]]
    assert sorted(member("HKEYS large")) == sorted(member("HKEYS small")) == [b"ends", b"lasts"]
    if program is not None:
        if not start(program).knows("ARINSERT"):
            pytest.skip("this server does not read the file")
        loaded = start(program, "--dir", str(tmp_path))
        wait_until(lambda: loaded("HLEN large") == loaded("HLEN small") == 2)
        assert_equal(loaded, member)


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (record(6, b"key", b"\x01"), "release candidate of Redis 4.0"),
        (b"\xf6\x01f", "run FUNCTION FLUSH"),
        (record(9, b"key", b"\x04\x01\x01f\xff"), "a zipmap is damaged"),
    ],
)
def test_unsupported_or_corrupt_record_gives_a_specific_error(member, tmp_path, data, cause):
    with pytest.raises(MigrationError, match=cause):
        copy(dump_of(tmp_path, 8, data), member)


def test_append_only_files_are_rejected_with_a_hint(start, member, tmp_path):
    source = start("redis-server", "--appendonly", "yes", "--appendfsync", "always", "--aof-timestamp-enabled", "yes")
    source("SET colour green")
    folder = saved(source).parent / "appendonlydir"
    base, writes, manifest = sorted(folder.iterdir())
    (tmp_path / "mixed").write_bytes(base.read_bytes() + writes.read_bytes())
    (tmp_path / "packed").write_bytes(gzip.compress(writes.read_bytes().partition(b"\n")[2]))
    for path in (folder, folder.parent, writes, manifest, tmp_path / "mixed", tmp_path / "packed"):
        with pytest.raises(MigrationError, match=r"append-only.*--appendonly yes"):
            copy(path, member)


def test_archives_directories_and_pipes_are_rejected_with_a_hint(cluster, member, tmp_path):
    (tmp_path / "data").mkdir()
    dump = dump_of(tmp_path / "data", 3, record(0, b"key", b"\x01v")).read_bytes()
    found = {tmp_path / "data": "such as .*dump.rdb", cluster.directory / "1": "start the member"}
    for kind, remedy in (("zip", "unzip"), ("tar", "tar -xf"), ("gztar", "tar -xf")):
        found[shutil.make_archive(tmp_path / kind, kind, tmp_path / "data")] = remedy
    for remedy, data in (
        ("xz -d", lzma.compress(dump)),
        ("bzip2 -d", bz2.compress(dump)),
        ("gzip -d", gzip.compress(gzip.compress(dump))),
        ("zstd -d", b"\x28\xb5\x2f\xfd\x20" + bytes([len(dump)]) + (len(dump) << 3 | 1).to_bytes(3, "little") + dump),
    ):
        (tmp_path / str(len(found))).write_bytes(data)
        found[tmp_path / str(len(found))] = remedy
    os.mkfifo(tmp_path / "pipe")
    back_up(cluster.leader, tmp_path / "backup")
    found |= {tmp_path / "pipe": "save it to a file", tmp_path / "backup": "tenure restore"}
    for path, remedy in found.items():
        with pytest.raises(MigrationError, match=remedy):
            copy(path, member)


def test_empty_source_fails_and_overwrites_nothing(start, member, tmp_path):
    source = start()
    expired = dump_of(tmp_path, 3, b"\xfd\x01\x00\x00\x00" + record(0, b"key", b"\x01v"))
    before = expired.read_bytes()
    for origin in (source.url, saved(source), expired):
        with pytest.raises(MigrationError, match=r"has no keys.*--allow-empty"):
            copy(origin, member)
        assert copy(origin, member, allow_empty=True) == Report()
    with pytest.raises(MigrationError, match="has no keys"):
        copying.copy_to_file(member.url, expired, Notes(), replace=True, check=True)
    assert expired.read_bytes() == before
    source("FUNCTION LOAD", LIBRARY)
    assert copy(source.url, member) == Report()


def test_environment_variable_allows_an_empty_source(start, member, monkeypatch):
    source = start()
    assert "has no keys" in tenure("import", source.url, member.url, code=2)
    monkeypatch.setenv("TENURE_ALLOW_EMPTY", "1")
    assert tenure("import", source.url, member.url) == "0 keys copied, 0 not copied, 0 different\n"


@pytest.mark.long
def test_following_an_empty_source_succeeds_only_after_a_write(start, member):
    source = start()
    with pytest.raises(MigrationError, match="no client has written"):
        follow(source, member)
    assert follow(source, member, lambda: source.pipeline().rpush("jobs", 1).lpop("jobs").execute()) == Report()


@pytest.mark.long
def test_empty_source_cannot_replace_an_unfinished_import(start, member):
    source, empty = start(), start()
    source("SET only-copy 1")
    abandon(source, member)
    with pytest.raises(MigrationError, match="only copy"):
        follow(empty, member, replace=True)
    with pytest.raises(MigrationError, match="has no keys"):
        copy(empty.url, member, replace=True)
    assert follow(source, member) == Report(1)


def test_chunked_export_to_redis_cluster_handles_any_key_name(start, member, monkeypatch):
    monkeypatch.setattr(copying, "PART_BYTES", 0)
    target = start("redis-server", "--cluster-enabled", "yes", "--cluster-port", str(free_port()))
    target("CLUSTER ADDSLOTSRANGE 0 16383")
    wait_until(lambda: b"cluster_state:ok" in target("CLUSTER INFO"))
    names = [b"", b"}", b"{", b"{}", b"a}b{", b"{}{tag}", b"a{tag}", b"{{tag}}", b"\xff\n}"]
    for name in names:
        member("RPUSH", name, name)
    assert copy(member.url, target) == Report(len(names))
    assert sorted(target("KEYS *")) == sorted(names)
