"""Measures what `require`, records and ephemeral keys cost, each beside the call that it replaces.

A transaction with `require` should take at most 1.1 times as long as one without, and one log entry. `records.get`
should take at most 1.2 times as long as `json.get` plus the model's own validation. Ephemeral keys should need no more
log entries or threads than as many held locks, and wake no watcher. Rounds are interleaved and medians are compared.
"""

import contextlib
import dataclasses
import tempfile
import threading
import time
lazy from collections.abc import Callable

import options
import pydantic
from fence import interleaved

import tenure
from tenure.errors import Timeout

USER = {"name": "Ann", "email": "ann@example.com", "visits": 7, "is_admin": False, "tags": ["new", "beta"]}


class PydanticUser(pydantic.BaseModel):
    name: str
    email: str
    visits: int
    is_admin: bool
    tags: list[str]


@dataclasses.dataclass(frozen=True)
class DataclassUser:
    name: str
    email: str
    visits: int
    is_admin: bool
    tags: list[str]


def timer(call: Callable[[], object], count: int) -> Callable[[], float]:
    def processor_ns() -> float:
        began = time.process_time_ns()
        for _ in range(count):
            call()
        return (time.process_time_ns() - began) / count

    return processor_ns


def compare(calls: dict[str, Callable[[], object]], rounds: int, count: int) -> None:
    """Print each call's processor time, in all threads, and its ratio to the first."""
    found = interleaved({name: timer(call, count) for name, call in calls.items()}, rounds)
    for name, took_ns in found.items():
        print(f"{name:44} {took_ns:8.0f} ns {took_ns / next(iter(found.values())):6.2f}")


def measure_require(store: tenure.Store, rounds: int, count: int) -> None:
    def commit(lock: tenure.Lock | None) -> None:
        with store.transaction() as transaction:
            if lock is not None:
                transaction.require(lock)
            transaction["copy"] = transaction["user/ann"]

    with store.lock("ledger", ttl=3600) as lock:
        compare({"a transaction": lambda: commit(None), "with require": lambda: commit(lock)}, rounds, count)
        before = store.engine.status().last_index
        timer(lambda: commit(lock), count)()
        print(f"log entries for each commit with require: {(store.engine.status().last_index - before) / count:.2f}")


def measure_records(store: tenure.Store, rounds: int, count: int) -> None:
    values, checked = store.json, pydantic.TypeAdapter(DataclassUser).validate_python
    models, plain = store.records("user/", PydanticUser), store.records("user/", DataclassUser)
    for calls in (
        {
            "json.get and pydantic's validation": lambda: PydanticUser.model_validate(values.get("user/ann")),
            "records.get of a pydantic model": lambda: models.get("ann"),
        },
        {
            "json.get and a dataclass, without validation": lambda: DataclassUser(**values.get("user/ann")),
            "json.get and a dataclass, checked by pydantic": lambda: checked(values.get("user/ann")),
            "records.get of a dataclass": lambda: plain.get("ann"),
        },
    ):
        compare(calls, rounds, 10 * count)


def measure_holding(
    store: tenure.Store, kind: str, make: Callable[[str], tenure.Lock], count: int, hold_s: float
) -> None:
    with contextlib.ExitStack() as stack:
        began = store.engine.status().last_index
        for number in range(count):
            stack.enter_context(make(f"workers/{number}"))
        acquired, changes = store.engine.status().last_index, 0
        with store.watch("workers/") as watch, contextlib.suppress(Timeout):
            while watch.next(timeout=hold_s):
                changes += 1
        renewed = store.engine.status().last_index - acquired
        print(
            f"{count} {kind}: {acquired - began} entries to acquire, {renewed} in {hold_s} s of renewals, "
            f"{threading.active_count()} threads, {changes} changes watched"
        )


def main() -> None:
    rounds, count, held, hold_s = (3, 5, 10, 0.1) if options.is_quick(__doc__) else (101, 50, 1000, 10)
    with tempfile.TemporaryDirectory() as directory, tenure.open(directory) as store:
        store.json["user/ann"] = USER
        measure_require(store, rounds, count)
        measure_records(store, rounds, count)
        measure_holding(store, "locks", store.lock, held, hold_s)
        measure_holding(store, "ephemeral keys", lambda name: store.ephemeral(name, b"10.0.0.7:8000"), held, hold_s)


if __name__ == "__main__":
    main()
