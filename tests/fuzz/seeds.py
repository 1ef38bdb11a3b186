"""Generates the corpus seeds with the real encoders: `python -m tests.fuzz.seeds`.

Seeds are the `seed-...` files in `corpus/TARGET/`; other inputs are left alone. The output is deterministic, except
for the `log` seeds, which contain random salts.
"""

import random
import struct
import tempfile
from pathlib import Path
from typing import Any

from tests.faults import record_formats
from tests.fuzz import archive, command_seeds, waiting_seeds
from tests.fuzz.command_seeds import array

from tenure._dev import handshake_driver as handshake
from tenure._dev.endpoint import encode_message
from tenure._dev.raft.node import MESSAGE_TYPES, Configuration, Entry, Message, Snapshot
from tenure._host.state.roster import RosterView
from tenure._net import frame
from tenure._storage import records
from tenure._storage.snapshot_file import SnapshotFolder
from tenure._storage.wal import WriteAheadLog
from tenure._store.store_driver import StoreDriver

CORPUS = Path(__file__).with_name("corpus")
CLUSTER = bytes(range(16))
HOST = 7
GROUP = 3
SEGMENT_BYTES = 16384


# ---- peers


def messages() -> dict[str, bytes]:
    found = {}
    entries = [Entry(5, 41, b"value", 0), Entry(5, 42, b"", 0), Entry(5, 43, bytes(20), 2)]
    snapshot = Snapshot(40, 4, Configuration((1, 2, 3), (1, 2), (4,), (5,), True))
    for name in MESSAGE_TYPES:
        answers = name.endswith("Resp")
        message = Message(
            name,
            from_=1,
            to=2,
            term=5,
            index=40,
            log_term=4,
            commit=39,
            reject=answers,
            reject_hint=38 if answers else 0,
            round=7,
            read_id=9,
            release_term=4 if name in {"MsgTimeoutNow", "MsgVote"} else 0,
            stamp_ns=1_000_000_007,
            promise_ns=2_000_000_000,
            promised_ns=1_900_000_000 if answers else 0,
            peer_clock_ns=1_000_500_000 if answers else 0,
            remaining_ns=12_345 if answers else 0,
            entries=entries if name == "MsgApp" else [],
            snapshot=snapshot if name == "MsgSnap" else None,
        )
        found[name] = encode_message(message)
    return found


def hello(**changes: int) -> bytes:
    words: dict[str, int] = {"from_": 1, "to": 2, "start_counter": 6, "nonce": 0x1234567890ABCDEF, **changes}
    return handshake.build_hello(cluster_id=CLUSTER, **words)


def refused(code: int, **facts: Any) -> bytes:
    return handshake.build_refused(code, **facts)


def frames() -> dict[str, bytes]:
    kinds = frame.TYPES
    sent = messages()
    stream = [frame.build(kinds["hello"], 0, hello()), frame.build(kinds["welcome"], 0, hello(from_=2, to=1))]
    stream += [frame.build(kinds["message"], GROUP, sent[name]) for name in ("MsgHeartbeat", "MsgApp", "MsgSnap")]
    found = {
        "stream": b"".join(stream),
        "refused": frame.build(kinds["refused"], 0, refused(3)),
        "data": frame.build(kinds["data"], 2, bytes(range(64))),
        "reads": frame.build(kinds["data"], 20, struct.pack("<IQQ", 0, 7 << 32 | 1, 2**64 - 1)),
        "empty": frame.build(kinds["data"], 0, b""),
        "half": stream[-1][:-9],
    }
    return found | {name: frame.build(kinds["message"], 1, content) for name, content in sent.items()}


def handshakes() -> dict[str, bytes]:
    mine = hello()
    return {
        "welcome": b"\0" + mine + hello(from_=2, to=1) + refused(1),
        "twice": b"\0" + mine + mine + refused(2),
        "later": b"\0" + mine + hello(start_counter=7) + refused(5, start_counter=7, word=(4, 90)),
        "copied": b"\0" + mine + hello(nonce=1) + refused(6, start_counter=6, alive=True),
        "newer": b"\0" + mine + hello(from_=2, to=1, version_min=3, version_max=4),
        "cut": b"\3" + mine,
    }


def rosters() -> dict[str, bytes]:
    def book(*entries: tuple[int, int, bytes] | tuple[int, int, bytes, int]) -> bytes:
        view = RosterView()
        for entry in entries:
            view.set(*entry)
        return view.encode()

    def pair(one: bytes, other: bytes) -> bytes:
        return struct.pack("<H", len(one)) + one + other

    first = book((1, 0, b"10.0.0.1:7101"), (2, 0, b"10.0.0.2:7101"), (3, 0, b"[fe80::3]:7101"))
    later = book((1, 90, b""), (2, 0, b"10.0.0.2:7101"), (3, 40, b"[fe80::5]:65535"), (7, 91, b"localhost:1"))
    return {
        "both": pair(first, later),
        "twice": pair(later, later),
        "moved": pair(first, book((1, 0, b"one.example:7101", 2), (2, 0, b"", 3), (3, 0, b"[fe80::4]:7101", 9))),
        "conflict": pair(book((1, 5, b"a:1")), book((1, 5, b"b:1"))),
        "cut": pair(first[:-1], later[:-5]),
        "none": pair(book(), book()),
        "alone": pair(book((2, 0, b"redis.example:6379")), book()),  # a member's advertised Redis address
        "crowd": pair(book(*((id, id, b"h:1") for id in range(1, 257))), first),
    }


# ---- the core

TICK, APPENDED, APPLIED, READY = (bytes([step]) for step in (7, 10, 11, 12))
WRITTEN = READY + APPENDED + READY + APPENDED + APPLIED  # completes pending writes and any follow-up work
NEXT_TERM = (1, bytes([9]))  # sets a message's term to one above the member's own
# Requests from the host to the Raft core, with their encoded arguments.
REQUESTS_OF_HOST = {
    "propose": b"", "read": b"", "campaign": b"", "transfer": b"\2", "step-down": b"", "forget": b"",
    "unreachable": b"\2", "snapshot": b"\2\1", "compact": b"\0", "wait": b"\x09", "jump": b"\x80",
}  # fmt: skip


def said(type: str, sender: int, odd: tuple[int, bytes] = (0, b""), rest: bytes = b"") -> bytes:
    """Encode a peer's message as a step for the `core` target."""
    position = MESSAGE_TYPES[type] - 1
    if position >= 12:  # read grant messages
        position, odd = position - 2, (odd[0] | 32768, odd[1])
    kind = next(kind for kind in range(256) if kind % 12 == position and (kind >> 4) % 4 == sender - 2)
    return bytes([0, kind]) + struct.pack("<H", odd[0]) + odd[1] + rest


def asked(what: str) -> bytes:
    return bytes([list(REQUESTS_OF_HOST).index(what) << 4 | 14]) + REQUESTS_OF_HOST[what]


def cores() -> dict[str, bytes]:
    leases, no_leases, alone, old_log = 0x0E, 0x0F, 0x1E, 0x2D
    elected = TICK * 12 + WRITTEN + said("MsgPreVoteResp", 2, NEXT_TERM) + WRITTEN + said("MsgVoteResp", 3) + WRITTEN
    agreed = said("MsgAppResp", 2) + said("MsgAppResp", 3) + WRITTEN
    entry = bytes([0x22])
    found = {
        "follower": bytes([leases, 0]) + said("MsgHeartbeat", 2, NEXT_TERM) + said("MsgApp", 2, rest=entry) + WRITTEN,
        "overwritten": bytes([leases, old_log]) + said("MsgApp", 3, (3, bytes([9, 8])), entry) + WRITTEN + TICK * 3,
        "snapshot": bytes([leases, old_log]) + said("MsgSnap", 2, (5, bytes([9, 20]))) + WRITTEN
        + said("MsgApp", 2, rest=entry),
        "voter": bytes([leases, old_log]) + TICK * 9 + said("MsgVote", 3, NEXT_TERM) + WRITTEN,
        "timeout-now": bytes([leases, 0]) + said("MsgHeartbeat", 2, NEXT_TERM)
        + said("MsgTimeoutNow", 2, (512, bytes([8]))) + WRITTEN,
    }  # fmt: skip
    for name, shape in {"leases": leases, "no-leases": no_leases}.items():
        leader = bytes([shape, 0]) + elected + agreed
        for request in REQUESTS_OF_HOST:
            found[f"{name}-{request}"] = leader + asked(request) + WRITTEN + agreed + TICK * 3 + WRITTEN
        found[f"{name}-heartbeats"] = leader + (TICK * 2 + WRITTEN + said("MsgHeartbeatResp", 2) + asked("read")) * 3
        found[f"{name}-deposed"] = leader + asked("propose") + WRITTEN + said("MsgApp", 3, NEXT_TERM, entry) + WRITTEN
    giving = bytes([leases, 0]) + elected + agreed + (said("MsgGrantReport", 3) + WRITTEN) * 2
    for request in ("propose", "transfer", "step-down"):
        found[f"giver-{request}"] = giving + asked(request) + WRITTEN + agreed + TICK * 4 + WRITTEN
    found["holder"] = found["follower"] + TICK + asked("read") + said("MsgGrant", 2) + WRITTEN + TICK * 12
    found["alone"] = bytes([alone, 0]) + TICK * 12 + WRITTEN + asked("propose") + WRITTEN + asked("compact") + TICK * 3
    return found


# ---- clients


FIELD_END = b"\x01\x01\x10\x00\x04hash\x88\x27\x05field"  # a log entry that expires a hash field at 5000 ms

REQUESTS = [
    (b"SET", b"k", b"1"), (b"SET", b"k", b"v", b"PX", b"100", b"NX", b"GET"), (b"DBSIZE",), (b"NOSUCH", b"a\r\nb", b""),
    (b"INCRBY", b"c", b"-9223372036854775808"), (b"DECRBY", b"c", b"9223372036854775807"), (b"PEXPIRE", b"a", b"-1"),
    (b"ZUNIONSTORE", b"t", b"2", b"z", b"s", b"WEIGHTS", b"2", b"3", b"AGGREGATE", b"MAX"),
    (b"RESTORE", b"r", b"0", b"\0\3abc\x0b\0" + bytes(8)), (b"ZINCRBY", b"z", b"1e300", b"a"),
]  # fmt: skip

INLINE = [b"PING\r\n", b'SET k "a\\x41\\n\\"" \r\n', b"GET 'it\\'s'\n", b"\r\n", b"  ECHO\thi  \r\n", b"A\0B\r\n"]

BROKEN = [
    b"*1\r\n+PING\r\n", b"*x\r\n", b"*1\r\n$x\r\n", b"*-1\r\nPING\r\n", b"*0\r\n*1\r\n$4\r\nPING\r\n",
    b"*2\r\n$536870913\r\n", b"*1048577\r\n", b'SET k "open\r\n', b"SET k \"shut\"x\r\n", b"*1\r\n$-1\r\n",
    b"*1\r\n$3\r\nGE", b"*1\r\n$0\r\n\r\n",
]  # fmt: skip


def resp() -> dict[str, bytes]:
    found = {f"request-{i}": bytes([i % 16 * 16]) + array(*request) for i, request in enumerate(REQUESTS)}
    found["pipeline"] = b"\x20" + b"".join(array(*request) for request in REQUESTS[:8])
    found |= {f"inline-{i}": b"\x10" + line for i, line in enumerate(INLINE)}
    found |= {f"broken-{i}": bytes([i % 16]) + line for i, line in enumerate(BROKEN)}
    return found


# ---- storage


def fill_log(log: WriteAheadLog, count: int, size: int) -> None:
    for i in range(1, count + 1):
        log.add(GROUP, hard=(1, 2, i, 4), entries=[(1, i, bytes([i % 256]) * size)])
        if i % 3 == 0:
            log.add(8, entries=[(2, i // 3, b"other", 2)])
        log.flush()


def logs() -> dict[str, bytes]:
    found = {}
    with tempfile.TemporaryDirectory() as root:

        def write(name: str, count: int, size: int, snapshot: int = 0) -> None:
            folder = Path(root) / name
            with WriteAheadLog(folder, CLUSTER, HOST, segment_bytes=SEGMENT_BYTES, sync=False) as log:
                fill_log(log, count, size)
                if snapshot:
                    log.add_snapshot(GROUP, snapshot, 1, (1, 2, 3), (1, 2), (4,), (5,), True)
                    log.add_snapshot(8, count // 3, 2, (1,))
                    log.flush()
                    log.add(GROUP, entries=[(1, count + 1, b"behind")])
                    log.flush()
            found[name] = archive.pack(folder)

        write("new", 0, 0)
        write("short", 4, 10)
        write("snapshot", 4, 10, 3)
        write("all-behind", 6, 0, 6)
        write("two-segments", 12, 1300)
        write("compacted", 12, 1300, 12)
    return found


def histories() -> dict[str, bytes]:
    rng = random.Random(7)
    hard, entries, snapshot, flush = 0x00, 0x05, 0x0B, 0x0F

    def program(damages: list[bytes], steps: list[tuple[int, ...]]) -> bytes:
        return bytes([len(damages)]) + b"".join(damages) + b"".join(bytes(step) for step in steps)

    def writes(count: int, shape: int, step: int) -> list[tuple[int, ...]]:
        return [part for _ in range(count) for part in ((entries, shape, step), (hard, 3, 4), (flush,))]

    long = writes(8, 0x83, 0x7C)
    found = {
        "plain": program([], [*writes(3, 2, 16), (snapshot, 3), (flush,)]),
        "overwrites": program([], [*writes(2, 3, 17), (entries, 4 * 3 + 1, 19), (flush,)]),
        "groups": program([], [(entries | 0x10, 1, 8), (entries | 0x20, 1, 8), (snapshot | 0x10, 1), (flush,)]),
        "turns-over": program([], long),
        "compacts": program([], [*long, (snapshot, 15), (flush,), *writes(2, 1, 8)]),
        "voided": program([], [*writes(2, 3, 16), (snapshot, 0x8F), (flush,), (entries, 0, 4), (flush,)]),
    }
    for kind in range(8):
        damage = struct.pack("<BBHH", kind, 1, rng.randrange(1 << 16), rng.randrange(1 << 16))
        found[f"damage-{kind}"] = program([damage], [*long, (snapshot, 9), (flush,), *writes(2, 1, 8)])
    return found


def snapshots() -> dict[str, bytes]:
    found = {}
    shapes = {
        "empty": (records.Snapshot(1, 1, (1,), (), (), (), False), []),
        "one": (records.Snapshot(40, 4, (1, 2, 3), (), (4,), (), False), [b"state"]),
        "joint": (records.Snapshot(2**40, 9, (1, 2, 3), (1, 2), (4,), (5,), True), [b"a" * 100, b"b", bytes(300)]),
    }
    with tempfile.TemporaryDirectory() as root:
        for name, (snapshot, chunks) in shapes.items():
            folder = Path(root) / name
            folder.mkdir()
            SnapshotFolder(folder, CLUSTER, sync=False).write(GROUP, snapshot, chunks)
            (path,) = folder.iterdir()
            found[name] = path.read_bytes()
    return found


# ---- the store

SERIAL = b"\xfc\xfc"


def repeated(part: bytes, count_code: int = 0x20, *, counted: bool = False) -> bytes:
    """Encode a repeated part in the shorthand defined in `_dev/fuzz/sizes.pxd`."""
    return bytes([0xFB, 0xFD if counted else 0xFB, count_code, len(part)]) + part


def programs() -> dict[str, bytes]:
    entries = record_formats.entries()
    every = list(entries)
    entries["field end"] = FIELD_END
    field = b"\x07field" + SERIAL
    entries["many keys"] = b"\x01\x01" + repeated(b"\x03\x00\x05key" + SERIAL + b"\x88\x27\x05value")
    entries["many fields"] = b"\x01\x01" + b"".join(
        [
            repeated(b"\x07\x00\x04hash\x05" + field + b"\x05value"),
            repeated(b"\x10\x00\x04hash\x88\x27" + field),
            repeated(b"\x08\x00\x04hash" + field, count_code=0),
        ]
    )

    members = b"\x01\x01" + repeated(b"\x07\x00\x07members\x03" + field + b"\0")
    entries["lose range"] = members + b"\x11\x00\x07members\x01\x03"
    entries["lose more"] = members + b"\x08\x00\x07members\x07field\0\0" + repeated(b"\x12" + field)

    def program(until_dump: int, names: list[str]) -> bytes:
        return bytes([until_dump]) + b"".join(struct.pack("<H", len(entries[name])) + entries[name] for name in names)

    found = {name: program(1, ["string", "hash", name, "set"]) for name in entries}
    found["all"] = program(9, every)
    found["field end dumped"] = program(2, ["hash", "field end", "lose", "hash", "field end", "swap", "flush"])
    return found


def dumps() -> dict[str, bytes]:
    found = {}
    store = StoreDriver()
    found["empty"] = b"".join(store.dump())
    for index, (name, entry) in enumerate(record_formats.entries().items(), 1):
        store.apply(index, 1, entry)
        if name in {"string", "splice", "stream"}:
            found[name] = b"".join(store.dump())
    store.lead(2, 100)
    store.begin_atomic_write()
    for number in range(100):
        store.element(0, b"many", 4, number.to_bytes(8, "big") + b"%d" % number)
    entry = store.entry()
    assert entry is not None
    store.logged(101)
    store.apply(101, 2, entry)
    found["many"] = b"".join(store.dump())
    store.apply(102, 3, record_formats.entries()["hash"])
    store.apply(103, 3, FIELD_END)
    found["field end"] = b"".join(store.dump())
    head, foot = b"tenureDB\x01\x01\x01\x01", bytes(9)
    pair = b"\x06name" + SERIAL + b"\x05value"
    found["many keys"] = head + repeated(b"\x01\x01\x01\x09" + pair) + foot
    found["many fields"] = head + b"\x01\x05\x01\x00\x04hash" + repeated(pair, counted=True) + foot
    return found


def seeds() -> dict[str, dict[str, bytes]]:
    return {
        "frame": frames(),
        "message": messages(),
        "handshake": handshakes(),
        "roster": rosters(),
        "resp": resp(),
        "redis": command_seeds.seeds(),
        "log": logs(),
        "history": histories(),
        "snapshot": snapshots(),
        "entry": programs(),
        "dump": dumps(),
        "core": cores(),
        "waiting": waiting_seeds.seeds(),
    }


def main() -> None:
    for target, inputs in seeds().items():
        folder = CORPUS / target
        folder.mkdir(parents=True, exist_ok=True)
        for stale in folder.glob("seed-*"):
            stale.unlink()
        for name, content in inputs.items():
            (folder / f"seed-{name}").write_bytes(content)
        print(f"{target}: {len(inputs)} seeds, {sum(map(len, inputs.values()))} bytes")


if __name__ == "__main__":
    main()
