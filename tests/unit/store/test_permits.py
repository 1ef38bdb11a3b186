"""The compiled store's rules for permits and for renewing many locks. `test_specification.py` draws random requests."""

import pytest

from tenure._api.codec import locks
from tenure._api.codec_python import pack
from tenure._api.lock_names import SEMAPHORE_PREFIX
from tenure._dev.redis_driver import RedisDriver
from tenure._sandbox.native_store import CompiledMachine

QUEUE = SEMAPHORE_PREFIX + b"pool\0"
NOW_MS = 1_800_000_000_000


def take(holder, size=1, wait_ms=0):
    return locks.encode(locks.ACQUIRE, b"%b%d:%d" % (QUEUE, size, holder), holder, 100, wait_ms, b"", pack(size))


def release(holder, size=1):
    return locks.encode(locks.RELEASE, b"%b%d:%d" % (QUEUE, size, holder), holder)


def test_permit_that_has_expired_does_not_count_before_it_is_collected():
    machine = CompiledMachine()
    times = (NOW_MS, NOW_MS, NOW_MS + 99, NOW_MS + 100, NOW_MS + 100, NOW_MS + 100)
    answers = [machine.offer(holder, take(holder, 2), now_ms) for holder, now_ms in enumerate(times, 1)]
    assert [bool(locks.decode(answer)) for answer in answers] == [True, True, False, True, True, False]


def renew_many(listed):
    return locks.encode(locks.RENEW_MANY, b"", 0, 100, 0, b"", listed)


@pytest.mark.parametrize(
    "malformed",
    [
        *(locks.encode(locks.ACQUIRE, QUEUE + b"1:1", 1, 100, 0, b"", size) for size in (b"", b"\0", b"\1\1", b"\x81")),
        take(1, 1001),
        locks.encode(locks.ACQUIRE, QUEUE, 1, 100, 0, b"", b"\1"),
        *map(renew_many, (None, b"", pack(b"a"), pack(b"a", 1) + b"\5", pack(bytes(1025), 1), pack(b"a", 1) * 1001)),
    ],
    ids=lambda request: str(len(request)),
)
def test_malformed_request_changes_nothing(malformed):
    group = RedisDriver()
    group.call(b"TENURE.CALL", locks.encode(locks.ACQUIRE, b"a", 1, 50), now_ms=1000)
    index = group.index
    assert (group.call(b"TENURE.CALL", malformed, now_ms=1000)[:1], group.index) == (b"-", index)
