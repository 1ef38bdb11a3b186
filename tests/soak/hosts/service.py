"""The processes of a service. `campaign.py` runs this module, with one JSON object as its argument.

    holder      opens the shared store first, and makes no calls, so that it may be killed
    attached    attaches and forks workers; `machine.launch` disables the fork hooks
    connected   connects through relays that delay and duplicate writes, and forks workers in the same way

Workers record their calls, and exit once the file `over-SERVICE` exists.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import random
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.soak import cached_load
from tests.soak.campaign.workers import CALL_S, EPOCH_S, SHORT, Diary, die_with_the_parent, plain, strange, want
from tests.soak.permits import use_permits

import tenure
from tenure.errors import Refused, TenureError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

WORKERS = 2
CONFIG = {"max_message_bytes": 64 << 10, "max_frame_bytes": 1 << 20, "segment_bytes": 256 << 10, "snapshot_every": 3000}
CALLS_PER_SESSION = 3  # keep sessions short: after a newer write, a session rejects every late duplicate
PAUSE_S = 0.002
AFTER_ERROR_S = 0.05


class ServiceDiary(Diary):
    def is_over(self) -> bool:
        return (self.folder / f"over-{self.name.rpartition('.')[0]}").exists()


def choose(source: random.Random, name: str, number: int) -> tuple[str, str, Any, str, tuple[Any, ...]]:
    """Like `campaign.workers.choose`, but all workers create, delete and read the same few keys."""
    epoch, kind, value = int(time.monotonic() / EPOCH_S), source.random(), f"{name}.{number}"
    if kind < 0.25:
        return "incr", f"{epoch}/count-{source.randrange(3)}", 1, "increment", ()
    key = f"{epoch}/value-{source.randrange(20)}"
    if kind < 0.45:
        return "cas", key, (None, value), "set_if_absent", (value.encode(),)
    if kind < 0.65:
        return "del", key, None, "delete", ()
    return "get", key, None, "get", ()


def ask_once(store: Any, diary: Diary, source: random.Random, number: int) -> None:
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
    time.sleep(PAUSE_S if status == "ok" else AFTER_ERROR_S)


@contextlib.contextmanager
def using_permits(store: Any, diary: Diary) -> Iterator[None]:
    thread = threading.Thread(target=use_permits, args=(store, diary.folder, diary.name, diary.is_over))
    thread.start()
    yield
    thread.join()


def work_attached(store: Any, diary: Diary, source: random.Random) -> None:
    def lock_now_and_then() -> None:
        want(Patient(store), diary, random.Random(source.random()), SHORT)

    locking = threading.Thread(target=lock_now_and_then)
    locking.start()
    for number in itertools.takewhile(lambda _: not diary.is_over(), itertools.count()):
        ask_once(store, diary, source, number)
    locking.join()


class Patient:
    """Sleeps before each lock attempt, to avoid spinning while the member is down."""

    def __init__(self, store: Any) -> None:
        self._store = store

    def lock(self, *arguments: Any, **named: Any) -> Any:
        time.sleep(AFTER_ERROR_S)
        return self._store.lock(*arguments, **named)


def work_connected(inherited: Any, addresses: list[str], diary: Diary, source: random.Random) -> None:
    """Alternate between the inherited store and short-lived connections."""
    numbers = itertools.count()
    while not diary.is_over():
        source.shuffle(addresses)
        with tenure.connect(addresses) as own:
            for store in (inherited, own) * CALLS_PER_SESSION:
                ask_once(store, diary, source, next(numbers))


def fork_workers(given: dict[str, Any], store: Any, work: Callable[[Diary, random.Random], None]) -> int:
    children = []
    for number in range(WORKERS):
        if (child := os.fork()) == 0:
            status = 1
            try:
                die_with_the_parent(given["lifetime_s"])
                name = f"{given['name']}.{number}"
                with (
                    contextlib.closing(ServiceDiary(Path(given["folder"]), name)) as diary,
                    cached_load.running(store, diary.folder, name),
                    using_permits(store, diary),
                ):
                    work(diary, random.Random(f"{given['seed']}.{name}"))
                status = 0
            except BaseException:  # noqa: BLE001 - a forked child must never return
                traceback.print_exc()
            os._exit(status)
        children.append(child)
    return int(sum(os.waitpid(child, 0)[1] for child in children) != 0)


def open_shared(given: dict[str, Any]) -> Any:
    return tenure.open(
        given["directory"],
        shared=True,
        cluster="hosts",
        member_id=given["id"],
        members=dict(enumerate(given["members"], 1)),
        redis=given["redis"],
        admin=given["admin"],
        config=tenure.Config(**CONFIG, reads=given["reads"]),
    )


def main(given: dict[str, Any]) -> int:
    die_with_the_parent(given["lifetime_s"])
    assert Path(tenure.__file__).resolve().is_relative_to(Path(given["packages"]).resolve()), "it runs another build"
    if given["role"] == "connected":
        with tenure.connect(given["relays"], timeout=60) as remote:
            remote.increment("began")  # open a session and a connection, which the children must not reuse
            return fork_workers(
                given, remote, lambda diary, source: work_connected(remote, given["relays"], diary, source)
            )
    with open_shared(given) as store:
        if given["role"] == "attached":
            return fork_workers(given, store, lambda diary, source: work_attached(store, diary, source))
        print(flush=True)
        sys.stdin.read()
    return 0


if __name__ == "__main__":
    sys.exit(main(json.loads(sys.argv[1])))
