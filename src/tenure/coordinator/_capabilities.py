"""Detects the optional features that an engine offers beyond the `Engine` protocol.

An engine may be one of tenure's own, a wrapper around one, or an adapter to another library. Only this module inspects
an engine's attributes.
"""

import contextlib
import inspect
from typing import Any, cast

from tenure._core.fence import Fence, FencedRead
from tenure._core.read_source import ReadHandle, ReadSource
from tenure._process.fork_gate import get_logger
from tenure._process.signatures import unevaluated_signature
from tenure.config import timeout_seconds
from tenure.engine._runtime.lifecycle import Lifecycle
from tenure.engine.group import GroupEngine
from tenure.engine.protocol import LeaseProvider, LeaseReader
from tenure.errors import InvalidArgument
lazy from tenure.config import Duration
lazy from tenure.engine._machines.guarded_machine import GuardedMachine
lazy from tenure.engine.aio import AsyncEngine
lazy from tenure.engine.group import LeaseRead
lazy from tenure.engine.protocol import Engine

logger = get_logger("tenure.coordinator")

LEASE_PROVIDER_NAMES = ("lease_duration_ns", "applied_index", "register_leader_loss_callback")


def state_machine_of(engine: Engine, given: object) -> object:
    """Return the engine's state machine, falling back on `given`. Raises if both are set and they differ."""
    machine = getattr(engine, "state_machine", given)
    if given is not None and given is not machine:
        raise InvalidArgument("machine: the engine uses a different state machine; omit this argument", field="machine")
    return machine


def guarded_machine_of(engine: Engine) -> GuardedMachine | None:
    """Return the engine's Python state machine with its lock, or None. Only tenure's own engines have one."""
    return getattr(engine, "_guarded_machine", None)


def has_directory(engine: Engine) -> bool:
    """Whether the engine exposes its cluster, directory and addresses, as tenure's own do."""
    return all(hasattr(engine, name) for name in ("cluster", "directory", "_addresses"))


def is_stopping(engine: Engine) -> bool:
    """Whether the engine's shutdown has begun. False if it is not one of tenure's own engines."""
    lifecycle = getattr(engine, "_lifecycle", None)
    return isinstance(lifecycle, Lifecycle) and lifecycle.closing.is_set()


def has_aio(engine: Engine) -> bool:
    """Whether the engine has an asyncio API."""
    return getattr(engine, "aio", None) is not None


def async_api_of(engine: object) -> AsyncEngine:
    """Return an engine's asyncio API.

    Raises:
        InvalidArgument: the engine has no asyncio API.
    """
    aio: AsyncEngine | None = getattr(engine, "aio", None)
    if aio is None:
        raise InvalidArgument("this engine has no asyncio API", field="engine")
    return aio


def lease_duration_ns_of(engine: Engine) -> int:
    """Return the engine's lease duration, or 0. Warns if the engine implements only part of `LeaseProvider`."""
    if isinstance(engine, LeaseProvider):
        return engine.lease_duration_ns
    if getattr(engine, "lease_duration_ns", 0):
        missing = [name for name in LEASE_PROVIDER_NAMES if inspect.getattr_static(engine, name, None) is None]
        logger.warning(
            "every read will need a quorum: to use leases, %s must define %s",
            type(engine).__name__,
            " and ".join(missing),
        )
    return 0


def lease_read_of(engine: LeaseReader) -> LeaseRead:
    """Return the engine's `lease_read`, wrapped if necessary so that `timeout` can be passed positionally."""
    method: Any = engine.lease_read
    with contextlib.suppress(TypeError, ValueError):  # a compiled function may have no signature
        if (
            isinstance(getattr(method, "__self__", None), FencedRead)
            or "timeout" in unevaluated_signature(method).bind(1).arguments
        ):
            return cast("LeaseRead", method)

    def lease_read(timeout: Duration | None = None) -> int:
        """Prepare a linearizable read using the lease, falling back to a quorum. Returns the applied index."""
        return engine.lease_read(timeout=None if timeout is None else timeout_seconds(timeout))

    return lease_read


def can_deduplicate(engine: Engine) -> bool:
    """Whether the engine can resend a request without applying it twice, as the built-in engines can."""
    try:
        unevaluated_signature(engine.propose).bind(b"", once=True)
    except TypeError:
        return False
    return not hasattr(engine, "_guarded_machine")  # only the built-in store recognises a retried request


def compiled_fence_of(engine: Engine) -> Fence | None:
    """Return the compiled `Fence` if `try_lease_read` is one of its bound methods, otherwise None.

    A wrapped `try_lease_read` gives None, so that reads cannot bypass the wrapper.
    """
    owner = getattr(engine.try_lease_read, "__self__", None) if isinstance(engine, LeaseReader) else None
    return owner if isinstance(owner, Fence) else None


def counting_fence_of(engine: Engine) -> Fence | None:
    """Return the `Fence` that counts the engine's reads, or None if the engine has none of tenure's own."""
    return engine._core.fence if isinstance(engine, GroupEngine) else compiled_fence_of(engine)


def new_read_handle(engine: Engine, fence: Fence | None) -> ReadHandle:
    """Return a new handle for the C interface. If `fence` is None, the handle's lease check always fails."""
    make = None if fence is None else getattr(engine, "_read_handle", None)
    return ReadHandle(ReadSource()) if make is None else make()
