"""Worker processes forked after `tenure.connect`, as with gunicorn's `--preload` or Celery's pool.

Started by `campaign.py` with the arguments FOLDER ADDRESSES SEED COUNT LIFETIME. Workers exit once FOLDER/over exists.
Each records its operations in `workers-N.jsonl` and its lock intervals in `holdings-N.jsonl`. Unexpected errors go
to stderr.

The last worker uses asyncio, and randomly cancels calls and lock waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import itertools
import json
import os
import random
import signal
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.harness.member_process import PR_SET_PDEATHSIG, hold

import tenure
from tenure.errors import Refused, TenureError
from tenure.sim.history import HistoryWriter, Operation

if TYPE_CHECKING:
    from collections.abc import Callable

EPOCH_S = 2.0  # switch to new keys this often, to keep the checker's search short
CALL_S = (0.2, 8.0)
CALLERS = 6  # tasks in the asyncio worker
SHORT, LONG = "short", "long"  # lock names
TTL_S = 3.0
HOLD_S = (0.5, 2.0, 3.5)  # hold times for LONG; the last exceeds the TTL to force a renewal


class Diary:
    """The history of one worker."""

    def __init__(self, folder: Path, name: str) -> None:
        self.folder, self.name = folder, name
        self.history = HistoryWriter(folder / f"workers-{name}.jsonl")
        self.holdings = (folder / f"holdings-{name}.jsonl").open("w", buffering=1)
        self.numbers = itertools.count()

    def is_over(self) -> bool:
        return (self.folder / "over").exists()

    def note(self, op: Any, key: str, value: Any, call_ns: int, out: Any, status: Any) -> None:
        ret_ns = time.monotonic_ns() if status == "ok" else None
        if op == "get" and status == "unknown":
            status = "fail"
        out = out if status == "ok" else None
        self.history.write(Operation(self.name, op, key, value, out, call_ns, ret_ns, status))
        if next(self.numbers) % 100 == 99:
            self.history.flush()  # the campaign counts lines while running

    def note_holding(self, lock: str, token: int, took_ns: int, held_ns: int) -> None:
        print(json.dumps([took_ns, held_ns, token, lock, self.name]), file=self.holdings)

    def close(self) -> None:
        self.history.close()
        self.holdings.close()


def choose(source: random.Random, name: str, number: int) -> tuple[str, str, Any, str, tuple[Any, ...]]:
    """Pick a random operation. Returns (op, key, value) for the history, then the method name and arguments."""
    epoch = int(time.monotonic() / EPOCH_S)
    kind = source.random()
    if kind < 0.35:  # workers race to create the same keys; only one may win each
        value = f"{name}.{number}"
        key = f"workers/{epoch}/only-{source.randrange(100)}"
        return "cas", key, (None, value), "set_if_absent", (value.encode(),)
    if kind < 0.65:
        return "incr", f"workers/{epoch}/count-{source.randrange(3)}", 1, "increment", ()
    key = f"workers/{epoch}/of-{name}"
    if kind < 0.8:
        return "set", key, f"{name}.{number}", "set", (f"{name}.{number}".encode(),)
    return "get", key, None, "get", ()


def plain(out: Any) -> Any:
    return out.decode() if isinstance(out, bytes) else out


def ask(store: Any, diary: Diary, source: random.Random) -> None:
    """Run random operations until the campaign ends."""
    for number in itertools.count():
        if diary.is_over():
            return
        op, key, value, call, arguments = choose(source, diary.name, number)
        call_ns, out, status = time.monotonic_ns(), None, "ok"
        try:
            out = getattr(store, call)(key, *arguments, timeout=source.uniform(*CALL_S))
        except Refused:
            status = "fail"
        except TenureError:
            status = "unknown"
        except Exception as error:  # noqa: BLE001 - e.g. a reply meant for another worker
            status = strange(call, key, error)
        diary.note(op, key, value, call_ns, plain(out), status)


def strange(call: str, key: str, error: Exception) -> str:
    """Report an invalid answer. The outcome of its operation is unknown."""
    print(f"{call} {key}: {''.join(traceback.format_exception(error))}", end="", file=sys.stderr, flush=True)
    return "unknown"


def want(store: Any, diary: Diary, source: random.Random, lock: str) -> None:
    """Repeatedly acquire the lock and hold it for a random time."""
    while not diary.is_over():
        seconds = source.choice([0.002, 0.01]) if lock == SHORT else source.choice(HOLD_S)
        try:
            with store.lock(lock, ttl=TTL_S, timeout=5.0) as one:
                diary.note_holding(lock, one.token, *hold(one, seconds))
        except TenureError:
            pass
        except Exception as error:  # noqa: BLE001
            strange("lock", lock, error)


async def give_up(store: Any, diary: Diary, source: random.Random, caller: int) -> None:
    """Run random async operations, cancelling some of them."""
    name = f"{diary.name}-{caller}"
    for number in itertools.count():
        if diary.is_over():
            return
        if number % 20 == 0:
            waiter = asyncio.ensure_future(wait_in_vain(store, diary))
            await asyncio.wait({waiter}, timeout=source.uniform(0.0, 0.1))
            waiter.cancel()
            with contextlib.suppress(asyncio.CancelledError, TenureError):
                await waiter
        op, key, value, call, arguments = choose(source, name, number)
        call_ns, out, status = time.monotonic_ns(), None, "ok"
        task = asyncio.ensure_future(getattr(store.aio, call)(key, *arguments, timeout=source.uniform(*CALL_S)))
        await asyncio.wait({task}, timeout=source.choice([0.001, 0.005, 10.0, 10.0]))
        task.cancel()
        try:
            out = await task
        except Refused:
            status = "fail"
        except asyncio.CancelledError, TenureError:
            status = "unknown"
        except Exception as error:  # noqa: BLE001
            status = strange(call, key, error)
        diary.note(op, key, value, call_ns, plain(out), status)


async def wait_in_vain(store: Any, diary: Diary) -> None:
    async with store.aio.lock(SHORT, ttl=TTL_S) as one:
        now_ns = time.monotonic_ns()
        if not one.lost.is_set():
            diary.note_holding(SHORT, one.token, now_ns, now_ns)


async def give_up_together(store: Any, diary: Diary, source: random.Random) -> None:
    await asyncio.gather(*(give_up(store, diary, source, caller) for caller in range(CALLERS)))


def work(store: Any, folder: Path, number: int, seed: int, *, in_asyncio: bool) -> None:
    """The main function of a worker."""
    diary = Diary(folder, f"w{number}")
    source = random.Random(seed * 100 + number)
    wants: list[Callable[[], None]] = [
        lambda lock=lock, at=at: want(store, diary, random.Random(seed * 100 + number + at), lock)  # type: ignore[misc]
        for at, lock in enumerate((SHORT, LONG), 50)
    ]
    threads = [threading.Thread(target=one) for one in wants]
    for thread in threads:
        thread.start()
    if in_asyncio:
        asyncio.run(give_up_together(store, diary, source))
    else:
        ask(store, diary, source)
    for thread in threads:
        thread.join()
    diary.close()


def die_with_the_parent(lifetime_s: int) -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(lifetime_s)


def main() -> int:
    folder, addresses, seed, count, lifetime_s = Path(sys.argv[1]), sys.argv[2], *map(int, sys.argv[3:])
    die_with_the_parent(lifetime_s)
    store = tenure.connect(addresses)
    store.increment("workers/began", timeout=60)  # open a connection, which the children must not reuse
    children = []
    for number in range(count):
        child = os.fork()
        if child == 0:
            try:
                die_with_the_parent(lifetime_s)
                work(store, folder, number, seed, in_asyncio=number == count - 1)
            except BaseException:  # noqa: BLE001 - a forked child must never return
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        children.append(child)
    work(store, folder, count, seed, in_asyncio=False)  # the parent is a worker too
    return int(sum(os.waitpid(child, 0)[1] for child in children) != 0)


if __name__ == "__main__":
    sys.exit(main())
