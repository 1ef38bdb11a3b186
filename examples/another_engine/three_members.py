"""Runs tenure's coordinator on a three-member PySyncObj cluster. The arguments are the members' addresses."""

import contextlib
import sys
import tempfile
lazy from collections.abc import Iterable, Sequence

from pysyncobj_engine import PySyncObjEngine

from tenure.coordinator import Coordinator
from tenure.errors import OutcomeUnknown
lazy from tenure.engine import Command


class Register:
    """A state machine that holds one value. Each command replaces it."""

    value = b""

    def apply(self, batch: Sequence[Command]) -> list[None]:
        """Keep the last command."""
        self.value = batch[-1].data
        return [None] * len(batch)

    def snapshot(self) -> list[bytes]:
        """Return the value."""
        return [self.value]

    def restore(self, pieces: Iterable[bytes]) -> None:
        """Restore the value from a snapshot."""
        self.value = b"".join(pieces)


def write(coordinator: Coordinator, value: bytes) -> None:
    """Set the value, retrying once if the outcome is unknown. This is safe because there is only one writer."""
    with contextlib.suppress(OutcomeUnknown):
        coordinator.dispatch(value)
        return
    coordinator.dispatch(value)


def read(coordinator: Coordinator) -> bytes:
    """Return the current value, on any member."""
    coordinator.lease_read()  # falls back to a quorum read: this engine has no leases
    with coordinator.engine.lock:
        return coordinator.engine.state_machine.value


def main(addresses: Sequence[str]) -> None:
    """Write through one member, stop it, and read on the other two."""
    members = dict(enumerate(addresses, start=1))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        engines = (PySyncObjEngine(Register(), f"{folder}/{id}", id, members) for id in members)
        first, *others = (stack.enter_context(Coordinator(engine)) for engine in engines)
        write(first, b"hello")
        first.close()
        for other in others:
            print("member", other.engine.member_id, "reads", read(other))


if __name__ == "__main__":
    main(sys.argv[1:] or ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"])
