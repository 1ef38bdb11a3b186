"""How a PostgreSQL store orders requests for permits, and follows batches of renewals. No server is needed."""

import asyncio

from tenure._api.codec import locks
from tenure._api.codec_python import pack
from tenure._api.lock_names import SEMAPHORE_PREFIX
from tenure._postgresql.calls import MAX_PERMITS_PER_ROW, Call, PendingCalls
from tenure._shared.postgresql.dismissals import Dismissals

QUEUE = SEMAPHORE_PREFIX + b"pool\0"


def new_call(kind, name, holder, value=None):
    request = locks.encode(kind, name, holder, 3_600_000, locks.WAIT_FOREVER_MS, b"1@host\n", value)
    return Call(request, lambda: None, is_read=False)


def front_of(calls):
    pending = PendingCalls()
    for call in calls:
        pending.add(call)
    return pending.front()[0]


def test_row_considers_as_many_waiters_as_the_semaphore_has_permits():
    for size, considered in ((1, 1), (3, 3), (1000, MAX_PERMITS_PER_ROW)):
        calls = [new_call(locks.ACQUIRE, b"%b%d:%d" % (QUEUE, size, one), one, pack(size)) for one in range(50)]
        assert front_of(calls) == calls[:considered]


def test_batch_postpones_the_dismissal_for_exactly_the_locks_that_it_has_renewed():
    async def main():
        dismissals = Dismissals(lambda _: None)

        def answer(call, number):
            dismissals.begin(call)
            call.outcome = pack(number)
            dismissals.end(call)
            return [dismissals._held.get(pack(name, 7)) for name in (b"a", b"b")]

        answer(new_call(locks.ACQUIRE, b"a", 7), 1)
        before = answer(new_call(locks.ACQUIRE, b"b", 7), 2)
        after = answer(new_call(locks.RENEW_MANY, b"", 0, pack(b"a", 7, b"b", 7)), 1)
        assert [timer.cancelled() for _, timer in before + after] == [True, False, False, False]
        dismissals.close()

    asyncio.run(main())
