"""Seeds for the `waiting` target, in the format of `_dev/fuzz/waiting.pyx`. In each, some request has to wait."""

from tenure._api.codec_python import pack
from tenure._api.cross_group.turn_ranges import TurnRanges, range_of_key, turn_name
from tenure._api.lease_waits import HURRIED
from tenure._store import locks, transaction
from tenure._wire import two_phase_commit

REQUEST, SET, MGET, PUSH, POP, FLUSH, TIME, GIVE_UP = range(8)
IN_LANE, NUMBERED, NEVER_WAITS, RETRY = 8, 32, 64, 128
KEYS = b"ijkl"
ANY_VERSION = 1 << 60
WITHDRAW_TWO = b"\x07\x02"


def request(encoded: bytes, flags: int = 0) -> bytes:
    return bytes([REQUEST | flags, len(encoded)]) + encoded


def command(step: int, first: bytes, second: bytes = b"i") -> bytes:
    return bytes([step, KEYS.index(first) | KEYS.index(second) << 2])


def turn(key: bytes, kind: bytes = b"\0") -> bytes:
    note = TurnRanges(0).extended([range_of_key(key)]).encode()[:-1] + kind
    return request(locks.encode(locks.ACQUIRE, turn_name(key), 5, 250, 0, note))


def release(key: bytes) -> bytes:
    return request(locks.encode(locks.RELEASE, turn_name(key), 5))


def write(key: bytes, reads: dict[bytes, bool], proofs=()) -> bytes:
    return transaction.encode(0, ANY_VERSION, reads, [], {key: (b"v", 0)}, proofs)


def prepare(key: bytes) -> bytes:
    return request(
        two_phase_commit.encode(
            two_phase_commit.PREPARE, key * two_phase_commit.ID_BYTES, 1, 0, 100, tail=write(key, {})
        )
    )


def finish(key: bytes) -> bytes:
    return request(two_phase_commit.encode(two_phase_commit.FINISH, key * two_phase_commit.ID_BYTES, 1))


def lease(*prefixes: bytes) -> bytes:
    ask = request(locks.encode(locks.LEASE, b"", 0, value=pack(*prefixes)))
    return ask + bytes([TIME, 100]) + ask  # a new prefix rests for a second


def seeds() -> dict[str, bytes]:
    pipeline = [command(step | IN_LANE, b"k", b"j") for step in (SET, MGET, POP, PUSH, FLUSH)]
    marked = [command(SET | NUMBERED | flags, b"k") for flags in (0, NEVER_WAITS, NEVER_WAITS | RETRY)]
    in_turn = request(write(b"k", {b"j": False}, [(turn_name(b"k"), 1, 5)]))
    steps = {
        "exclusive-turn": [turn(b"k"), *pipeline, *marked, release(b"k")],
        "ordinary-turn": [turn(b"k", b"\1"), request(write(b"k", {b"j": False})), in_turn, *pipeline],
        "expired-turn": [turn(b"k"), *pipeline, bytes([GIVE_UP, 0]), bytes([TIME, 30])],
        "claim": [prepare(b"k"), *pipeline, *marked, bytes([TIME, 30]), finish(b"k")],
        "brake": [prepare(b"k"), *pipeline[1:], prepare(b"j"), finish(b"k"), prepare(b"l"), finish(b"j")],
        "lease": [lease(b"j", b"k"), *pipeline, *marked, request(HURRIED + write(b"k", {})), prepare(b"j")],
        "withdrawal": [lease(b"k"), *pipeline[:2], request(WITHDRAW_TWO, IN_LANE), *pipeline],
    }
    return {name: b"".join(parts) for name, parts in steps.items()}
