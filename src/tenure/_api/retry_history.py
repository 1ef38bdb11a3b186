"""`RetryHistory`: passes the turns of a `with` block that has conflicted on to the block that retries it.

Without turns, a retry loop written by hand would lose to every `run`. But a task's next block may as well be unrelated,
and then it must not queue for a busy key. A block counts as a retry only if it reads a key that has conflicted.
"""

import contextlib
from collections import deque
from contextvars import ContextVar
lazy from collections.abc import Callable, Sequence

from tenure._process.clock import now_s
lazy from tenure._api.backend import Backend
lazy from tenure._api.turns import Turns

type KeyTest = Callable[[bytes], bool]

RETRY_WITHIN_S = 1.0  # a block that begins later than this after a conflict is no retry
MAX_KEYS = 8

# The value is in a list, so that only one of the tasks that share the variable can pop it.
left_retry_history: ContextVar[list[RetryHistory] | None] = ContextVar("tenure.left_retry_history", default=None)


class RetryHistory:
    """What a block and its retries have learned from their conflicts.

    Attributes:
        turns: the turns for the next retry.
    """

    def __init__(self, turns: Turns) -> None:
        self.turns = turns
        self._keys: deque[bytes | None] = deque(maxlen=MAX_KEYS)  # None stands for an unknown key
        self._conflicts = 0
        self._has_read_version = False
        self._left_at = 0.0

    @classmethod
    def of_last_block(cls, backends: Sequence[Backend]) -> RetryHistory | None:
        """Return what this task's last block has left, if a block that begins now on `backends` may be its retry."""
        with contextlib.suppress(IndexError):
            left = (left_retry_history.get() or []).pop()
            if left.turns.by_group.keys() <= set(backends) and not left.has_expired():
                return left
        return None

    def has_expired(self) -> bool:
        """Whether a block that begins now comes too late to be a retry."""
        return now_s() >= self._left_at + RETRY_WITHIN_S

    def leave(self, key: bytes | None) -> None:
        """Offer the turns to this task's next block, after a conflict on `key`."""
        self.add_key(key)
        self._conflicts += 1
        self._left_at = now_s()
        left_retry_history.set([self])

    def add_key(self, key: bytes | None) -> None:
        """Record that a retry must have its turn before it reads `key`."""
        self._keys.append(key)

    def is_for_reader(self, is_read: KeyTest) -> bool:
        """Whether a block is a retry, given a test for the keys that it reads."""
        return any(key is None or is_read(key) for key in self._keys)

    def is_due_on_entry(self) -> bool:
        """Whether a block whose reads cannot wait should take the turns first. It is not yet known to be a retry."""
        return self._conflicts > 1

    def is_due_before_version(self) -> bool:
        """Record that a block reads its `version`, after which a turn comes too late. Returns whether to take it now.

        Such a block is not yet known to be a retry, unless the block before it has done the same.
        """
        is_due, self._has_read_version = self._has_read_version, True
        return is_due


def drop_expired_retry_history() -> None:
    """Forget what this task's last block has left, if it has expired. The task may never open another block."""
    if any(left.has_expired() for left in left_retry_history.get() or ()):
        left_retry_history.set(None)
