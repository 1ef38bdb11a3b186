"""Tracks which code is currently holding a lock.

An *entry* is a `with` or `acquire` that has not ended. A *block* consists of one holder's entries: the one that took
the lock, and those nested inside it. A block is *open* until its last entry ends.

A signal handler can raise just as `__exit__` is entered, before any `try` inside it, which would leave the lock being
renewed forever. To detect this, each `with` gets its own *exit object*: the callable that the interpreter holds as
`__exit__`. Nothing else references that object, so once it is freed, the entry has ended.
"""

import asyncio
import contextlib
import contextvars
import opcode
import sys
import threading
import weakref
from functools import partial
from types import MethodType
from typing import Any
lazy from collections.abc import Callable
lazy from types import FrameType

from tenure._process.greenlets import gevent_monkey

EXIT_LOOKUP_OPCODE = opcode.opmap["LOAD_SPECIAL"]
STACK_CODES = (contextlib.ExitStack.enter_context.__code__, contextlib.AsyncExitStack.enter_async_context.__code__)
LOOKUP_MODULES = ("contextlib", "inspect")

# Identifies the current context: `reset` only accepts a token created in the same context. The value is unused.
context_probe: contextvars.ContextVar[None] = contextvars.ContextVar("tenure.lock")


class Entry:
    """One `with`, `acquire` or direct call of `__enter__`.

    Attributes:
        exit: a weak reference to the `with` statement's exit object, or None for other kinds of entry.
        block: the block that the entry belongs to; None until it has one.
    """

    __slots__ = ("block", "exit")

    def __init__(self) -> None:
        self.exit: weakref.ref[Any] | None = None
        self.block: Block | None = None

    def is_open(self) -> bool:
        """Whether the entry may still be running. False once the interpreter has dropped its exit object."""
        return (reference := self.exit) is None or reference() is not None


class ExitDescriptor:
    """A descriptor for `__exit__` and `__aexit__` that gives each `with` statement its own exit object.

    An `ExitStack` gets an exit object too, so that it ends the entry that it began. If the attribute is looked up by
    anything else, the plain method is returned.
    """

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: Any, owner: type | None = None) -> Callable[..., object]:
        frame = sys._getframe().f_back
        if lock is None or frame is None or frame.f_code.co_code[frame.f_lasti] != EXIT_LOOKUP_OPCODE:
            leave_stack = exit_for_stack(frame) or self._method
            return leave_stack if lock is None else MethodType(leave_stack, lock)
        entry = Entry()
        # The entry ends when `leave` is freed, so use a `partial`, which has no Python frame. An object with a
        # `__call__` method would be referenced by that method's frame, which a traceback could keep alive.
        leave = partial(lock._leave, entry)
        lock._expect(id(frame), entry, leave)
        return leave


def exit_for_stack(frame: FrameType | None) -> Callable[..., object] | None:
    """Return an `__exit__` function for a new entry, if `frame` is an `ExitStack` that is about to enter a lock.

    Since Python 3.15, the stack looks the method up through helper functions, so their frames are skipped.
    """
    while frame is not None and frame.f_code not in STACK_CODES and frame.f_globals.get("__name__") in LOOKUP_MODULES:
        frame = frame.f_back
    if frame is None or frame.f_code not in STACK_CODES:
        return None
    # Dropping a stack does not close it, so the entry's exit object is one that is never freed.
    frame.f_locals["cm"]._expect(id(frame), entry := Entry(), Entry)
    return lambda lock, *exc_info: lock._leave(entry, *exc_info)


class Caller:
    """Identifies the current thread or greenlet, and its asyncio task if there is one.

    A lock object remembers its last caller, so the task is referenced weakly to avoid keeping its event loop alive.
    """

    __slots__ = ("_task", "thread")

    def __init__(self) -> None:
        self.thread = threading.get_ident()
        loop = asyncio._get_running_loop()
        task = None if loop is None else asyncio.current_task(loop)
        self._task = None if task is None else weakref.ref(task)

    @property
    def task(self) -> asyncio.Task[Any] | None:
        """The caller's asyncio task, if any. An open `Block` keeps the task alive."""
        return None if self._task is None else self._task()

    def is_same_caller(self, other: Caller) -> bool:
        """Whether `other` is the same thread or greenlet as this caller, and the same asyncio task."""
        return self.thread == other.thread and self._task == other._task


def liveness_check() -> Callable[[], bool]:
    """Return a function that tests whether the current thread or greenlet is still alive.

    Under gevent this checks the greenlet itself, because `threading` always reports greenlets as alive.
    """
    if gevent_monkey() is None:
        return threading.current_thread().is_alive
    return partial(bool, sys.modules["greenlet"].getcurrent())


class Block:
    """The open entries of one lock holder. Thread-safe, since each change is a single atomic operation."""

    __slots__ = ("_is_alive", "_token", "caller", "entries")

    def __init__(self, entry: Entry, *, reenters: bool) -> None:
        self.caller = Caller()
        self.entries = {entry: self.caller.task}  # keeps the holder's task from being garbage collected
        self._token = context_probe.set(None) if reenters else None
        self._is_alive = liveness_check() if entry.exit is None and self.caller.task is None else None
        entry.block = self

    def is_open(self) -> bool:
        """Whether any entry is still open, meaning that code is running under the lock."""
        return any(map(Entry.is_open, dict(self.entries)))

    def needs_explicit_release(self) -> bool:
        """Whether the block has no `with` entries, in which case only an explicit call can end it."""
        return all(entry.exit is None for entry in dict(self.entries))

    def is_non_reentrant(self) -> bool:
        """Whether the block is non-reentrant. Blocks started by `acquire` rather than `with` are non-reentrant."""
        return self._token is None

    def continues(self, earlier: Block | None) -> bool:
        """Whether this block is open, and was started by `acquire` in the same thread or task as `earlier`."""
        return (
            earlier is not None
            and self.is_non_reentrant()
            and self.is_open()
            and self.caller.is_same_caller(earlier.caller)
        )

    def encloses_caller(self, caller: Caller) -> bool:
        """Whether `caller` has the same thread, task and `contextvars` context as the `with` that began this block."""
        if self._token is None or not caller.is_same_caller(self.caller):
            return False
        fresh = context_probe.set(None)
        try:
            context_probe.reset(self._token)
        except ValueError:  # the token belongs to another context, such as the one that ours was copied from
            fresh = self._token
            return False
        except RuntimeError:  # this is a signal handler, and the interrupted call has just used the token
            fresh = self._token
        finally:
            self._token = fresh
        return True

    def needs_thread_of(self, caller: Caller) -> bool:
        """Whether blocking the thread of `caller` would stall this block, for example if they share an event loop."""
        task = self.caller.task
        return caller.thread == self.caller.thread and (
            caller.task is not None or (task is not None and not task.done())
        )

    def runs_concurrently_with(self, caller: Caller) -> bool:
        """Whether the block may be running concurrently with `caller`, in a different thread or task."""
        if caller.is_same_caller(self.caller) or not self.is_open():
            return False
        has_with = any(entry.exit is not None for entry in dict(self.entries))
        if (task := self.caller.task) is not None:
            return task.get_loop().is_running() and (has_with or not task.done())
        return has_with or self._is_alive is None or self._is_alive()

    def add(self, entry: Entry) -> None:
        """Add the entry of a nested `with`, which re-enters the lock."""
        entry.block = self
        self.entries[entry] = self.caller.task

    def remove(self, entry: Entry | None) -> bool:
        """Remove an entry, and return True if the block ended as a result.

        If `entry` is None, remove the latest entry, preferring one that is not a `with` statement.
        """
        if entry is None:
            present = list(self.entries)
            entry = ([candidate for candidate in present if candidate.exit is None] or present or [Entry()])[-1]
        return self.entries.pop(entry, False) is not False and not self.is_open()
