"""A cluster member for the lease benchmark, and the measurements that must run in the member's process."""

import contextlib
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Literal, NamedTuple
lazy from array import array
lazy from collections.abc import Callable

from tenure._api import commands
from tenure._bench.leases.clients import KEY, VALUE
from tenure._bench.leases.loads import nothing, time_load
from tenure._bench.leases.relay import HOST
from tenure._bench.live import STALL_TIMEOUT_S
from tenure._core.clock import now_ns
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.engine import NativeEngine, State
from tenure.errors import TenureError
from tenure.store import Store
lazy from tenure._bench.leases.loads import Load

Reads = Literal["lease", "read_index"]

COUNTER_KEY = b"counter"
READ_PAUSE_S, WRITE_PAUSE_S = 0.0002, 0.01
READ_TIMEOUT_S = 0.1


class Counts(NamedTuple):
    """A member's read counters.

    Attributes:
        rounds: the number of quorum round trips made for reads. Concurrent reads can share one.
        misses: the number of reads that could not be served under a lease.
    """

    rounds: int
    misses: int


class Read(NamedTuple):
    """A read of the counter. Times come from the lease clock, which all processes on a machine share."""

    began_ns: int
    ended_ns: int
    value: int | None  # None if the read failed
    lease_expiry_ns: int


class Write(NamedTuple):
    """An acknowledged increment of the counter."""

    acknowledged_ns: int
    value: int
    term: int


class CallRecorder[T]:
    """Repeats a call in a thread, and keeps the results that are not None."""

    def __init__(self, call: Callable[[], T | None], pause_s: float) -> None:
        self.results: list[T] = []
        self._stop_requested = threading.Event()
        self._thread = ThreadPoolExecutor(1)
        self._future = self._thread.submit(self._repeat, call, pause_s)

    def _repeat(self, call: Callable[[], T | None], pause_s: float) -> None:
        while not self._stop_requested.wait(pause_s):
            if (result := call()) is not None:
                self.results.append(result)

    def stop(self) -> list[T]:
        """Stop the thread and return its results, or raise its exception."""
        self._stop_requested.set()
        self._thread.shutdown()
        self._future.result()
        return self.results


class Member:
    """One member of a `Cluster`, using the default election and lease timing."""

    def __init__(self, directory: str, cluster_id: bytes, id: int, addresses: dict[int, str], reads: Reads) -> None:
        """Start the member, which reaches its peers at `addresses`."""
        config = Config(reads=reads, tells_address=False, stall_limit_s=STALL_TIMEOUT_S)
        self.engine = NativeEngine(
            KeyValueMachine(),
            directory=directory,
            cluster_id=cluster_id,
            member_id=id,
            members=addresses,
            redis=f"{HOST}:0",
            config=config,
        )
        self._closing = contextlib.ExitStack()
        logger = logging.getLogger("tenure")
        self._closing.callback(logger.setLevel, logger.level)
        # The benchmark cuts off the leader on purpose, so suppress the resulting warnings.
        logger.setLevel(logging.ERROR)
        self._closing.callback(self.engine.close, graceful=False)
        self.store = Store(self.engine)
        self._recorder: CallRecorder[Read | Write] | None = None

    def leads(self) -> bool:
        """Whether this member is the leader and, if it uses lease reads, holds a lease."""
        has_lease = self.engine.try_lease_read() is not None
        return self.engine.state is State.LEADER and (has_lease or self.engine.config.reads == "read_index")

    def hand_over(self, target: int) -> None:
        """Try to make `target` the leader."""
        with contextlib.suppress(TenureError):
            self.engine.transfer_leadership(target)

    def term(self) -> int:
        """Return this member's Raft term."""
        return self.engine.status().term

    def set_key(self) -> None:
        """Write `KEY`."""
        self.store.set(KEY, VALUE)

    def redis_port(self) -> int:
        """Return the port for Redis clients."""
        return int(str(self.engine.redis_address).rpartition(":")[2])

    def serve_dynamodb(self) -> int:
        """Listen for DynamoDB clients. Returns the port."""
        from tenure.adapters.dynamodb import serve

        return self._closing.enter_context(serve(self.store, f"{HOST}:0", upkeep=False)).port

    def counts(self) -> Counts:
        """Return the read counters."""
        misses = self.engine._core.fence.read_counts()[1] + self.engine.redis_counters["lease_misses"]
        return Counts(self.engine.status().counters["reads"], misses)

    def time_get(self, load: Load, seconds: float) -> array[int]:
        """Call `get` under `load`, and return the latencies in nanoseconds."""
        return time_load([partial(self.store.get, KEY)] * load.callers, load, seconds)

    def time_nothing(self, load: Load, seconds: float) -> array[int]:
        """Like `time_get`, but time an empty function."""
        return time_load([nothing] * load.callers, load, seconds)

    def start_reading(self) -> None:
        """Read the counter repeatedly in the background, until `stop` is called."""
        self._recorder = CallRecorder(self._read, READ_PAUSE_S)

    def start_writing(self) -> None:
        """Increment the counter repeatedly in the background, until `stop` is called."""
        self._recorder = CallRecorder(self._write, WRITE_PAUSE_S)

    def latest(self) -> Read | Write | None:
        """Return the latest read or write, if any."""
        return self._recorder.results[-1] if self._recorder is not None and self._recorder.results else None

    def stop(self) -> list[Read | Write]:
        """Stop the background thread, and return the reads or writes that it recorded."""
        recording, self._recorder = self._recorder, None
        return [] if recording is None else recording.stop()

    def _read(self) -> Read:
        began_ns, value = now_ns(), None
        with contextlib.suppress(TenureError):
            value = int(self.store.get(COUNTER_KEY, b"0", timeout=READ_TIMEOUT_S))
        return Read(began_ns, now_ns(), value, self.engine._core.lease.expiry_ns)

    def _write(self) -> Write | None:
        try:
            result = self.store.coordinator.dispatch_once(commands.increment(COUNTER_KEY, 1))
        except TenureError:
            return None
        return Write(now_ns(), commands.outcome(result.value or b""), result.term)

    def close(self) -> None:
        """Stop without transferring leadership."""
        self._closing.close()
        self.stop()
