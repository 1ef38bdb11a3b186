"""What a `NativeEngine` offered beside the protocols in the first release, for programs that call it.

Its calls for asyncio used it then. Today those, and the engine's own, go through `Submissions`, to which this leads.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tenure._host.python.completions import Claim, CompletionInbox
    from tenure.engine.outcome import Call, Outcome
    from tenure.engine.submissions import Submissions
    from tenure.errors import TenureError

__all__ = ["EarlierCalls"]


class EarlierCalls:
    """What `Submissions` says each of them is."""

    _calls: Submissions

    @property
    def attempt_s(self) -> float:
        """How long a quorum read waits before it is put anew."""
        return self._calls.attempt_s

    @property
    def retry_s(self) -> float:
        """How long to wait before asking again what was refused for now."""
        return self._calls.retry_s

    def check(self) -> None:
        """Pass while the engine may be used; raises `Closed` or `ForkedProcess`."""
        self._calls.check()

    def command(self, data: bytes | bytearray | memoryview) -> bytes:
        """`data` as a command: bytes, not empty."""
        return self._calls.command(data)

    def limit_s(self, timeout_s: float | None) -> float:
        """The time limit of a call in seconds."""
        return self._calls.limit_s(timeout_s)

    def member(self, target: int | None) -> int:
        """The target of a hand-over as the core takes it."""
        return self._calls.member(target)

    def error(self, call: Call, code: int, leader: int = 0, *, size_bytes: int = 0) -> TenureError:
        """The error for a code of the core."""
        return self._calls.error(call, code, leader, size_bytes=size_bytes)

    def verify(self, outcome: Outcome) -> None:
        """Judge a confirmed read: the answer came while this member led; else raises `NotLeader`."""
        self._calls.verify(outcome)

    def successor(self, term: int, target: int | None) -> int | None:
        """Who leads after a hand-over in `term`; None while nobody is known to."""
        return self._calls.successor(term, target)

    def post(self, kind: int, data: bytes | None, argument: int, inbox: CompletionInbox, tag: int) -> Claim:
        """Submit for an event loop."""
        return self._calls.post(kind, data, argument, inbox, tag)

    async def end(self, *, graceful: bool, timeout_s: float | None) -> None:
        """Close without blocking the running event loop."""
        await self._calls.end(graceful=graceful, timeout_s=timeout_s)
