"""Which code is inside a lock: the caller that has taken it, and each `with` or `acquire` that has not ended.

A signal handler may raise on entry of `__exit__`, before any `try` in it. The lock would then be renewed for ever. So
each `with` gets an exit object of its own. Only the interpreter refers to it, and the block has ended once it is gone.
"""

from __future__ import annotations

import asyncio
import contextvars
import opcode
import sys
import threading
from functools import partial
from types import MethodType
from typing import TYPE_CHECKING, Any

from tenure._process.greenlets import gevent_monkey

if TYPE_CHECKING:
    import weakref
    from collections.abc import Callable

__all__ = ["Block", "Caller", "Entry", "ExitOfBlock"]

LOOKS_UP_EXIT = {opcode.opmap.get(name) for name in ("BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")}

entering: contextvars.ContextVar[None] = contextvars.ContextVar("tenure.lock")  # only its tokens matter


class Entry:
    """One `with`, `acquire` or direct call of `__enter__`.

    Attributes:
        exit: refers to the exit object of a `with` statement; None for the others.
        block: where it was admitted.
    """

    __slots__ = ("block", "exit")

    def __init__(self) -> None:
        self.exit: weakref.ref[Any] | None = None
        self.block: Block | None = None

    def is_open(self) -> bool:
        """Whether its caller can still leave it."""
        return (reference := self.exit) is None or reference() is not None


class ExitOfBlock:
    """A descriptor for `__exit__` and `__aexit__`. Outside of a `with` statement, it is the plain method."""

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: Any, owner: type | None = None) -> Callable[..., object]:
        if lock is None:
            return self._method
        frame = sys._getframe().f_back
        if frame is None or frame.f_code.co_code[frame.f_lasti] not in LOOKS_UP_EXIT:
            return MethodType(self._method, lock)
        entry = Entry()
        leave = partial(lock._leave, entry)  # a method's frame would keep it alive in a traceback
        lock._expect(id(frame), entry, leave)
        return leave


class Caller:
    """The thread or greenlet that runs now, and its task."""

    __slots__ = ("task", "thread")

    def __init__(self) -> None:
        self.thread = threading.get_ident()
        loop = asyncio._get_running_loop()
        self.task = None if loop is None else asyncio.current_task(loop)

    def is_like(self, other: Caller) -> bool:
        """Whether both are the same thread or greenlet, and the same task."""
        return self.thread == other.thread and self.task is other.task


def life_of_caller() -> Callable[[], bool]:
    """Return a test whether the calling thread or greenlet still runs. `threading` thinks that no greenlet ends."""
    if gevent_monkey() is None:
        return threading.current_thread().is_alive
    return partial(bool, sys.modules["greenlet"].getcurrent())


class Block:
    """The entries of one holder. Any thread; each change is a single operation."""

    __slots__ = ("_is_alive", "_token", "caller", "entries")

    def __init__(self, entry: Entry, *, reenters: bool) -> None:
        self.caller = Caller()
        self.entries = {entry: None}
        self._token = entering.set(None) if reenters else None
        self._is_alive = life_of_caller() if entry.exit is None and self.caller.task is None else None
        entry.block = self

    def is_open(self) -> bool:
        """Whether any code is inside."""
        return any(map(Entry.is_open, self.entries.copy()))

    def has_no_with(self) -> bool:
        """Whether only a call can end it."""
        return all(entry.exit is None for entry in self.entries.copy())

    def was_acquired(self) -> bool:
        """Whether `acquire` has begun it."""
        return self._token is None

    def has_inside(self, caller: Caller) -> bool:
        """Whether the caller has the thread, the task and the very context that entered by `with`."""
        if self._token is None or not caller.is_like(self.caller):
            return False
        fresh = entering.set(None)
        try:
            entering.reset(self._token)
        except ValueError:  # another context, which may be a copy
            fresh = self._token
            return False
        except RuntimeError:  # this is a signal handler, and the interrupted call has just used the token
            fresh = self._token
        finally:
            self._token = fresh
        return True

    def needs_thread_of(self, caller: Caller) -> bool:
        """Whether it cannot end while the caller, which is not inside it, blocks its thread."""
        task = self.caller.task
        return caller.thread == self.caller.thread and (
            caller.task is not None or (task is not None and not task.done())
        )

    def runs_beside(self, caller: Caller) -> bool:
        """Whether its code may be running in another thread or task than the caller's."""
        if caller.is_like(self.caller) or not self.is_open():
            return False
        has_with = any(entry.exit is not None for entry in self.entries.copy())
        if (task := self.caller.task) is not None:
            return task.get_loop().is_running() and (has_with or not task.done())
        return has_with or self._is_alive is None or self._is_alive()

    def add(self, entry: Entry) -> None:
        """Admit a `with` inside the first one."""
        entry.block = self
        self.entries[entry] = None

    def remove(self, entry: Entry | None) -> bool:
        """Forget an entry; None: the latest that has no exit object, or else any. Returns whether it was the last."""
        if entry is None:
            present = list(self.entries)
            entry = ([one for one in present if one.exit is None] or present or [Entry()])[-1]
        return self.entries.pop(entry, False) is None and not self.is_open()
