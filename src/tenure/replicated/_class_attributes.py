"""Replicates state that commands keep in the user's class or its bases rather than in the instance.

A class attribute joins the replicated state once its value differs from the one it had when the member was opened.
Values are compared only on snapshot, restore and close. Unchanged attributes are treated as constants, so new code can
redefine them. Each attribute that joins the state causes a warning, because it might be just a cache.
Attributes marked with `@local` are ignored.

Class attributes cannot be replicated if several members in one process share the class. Module globals and attributes
of other classes are never replicated, since code outside commands may also modify them. We only log such changes.
An iterator that cannot be stored is refused at once, because using it is a change that cannot always be seen.
"""

import enum
import io
import itertools
import logging
import threading
import time
import types
import weakref
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Iterable

from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure._process.signals import is_from_signal_handler
from tenure.config import refuse
from tenure.engine._machines.fingerprint import MAX_ITEMS, SCALAR_TYPES, counter_of, is_special
from tenure.replicated._counters import FieldCounter, field_counters
from tenure.replicated._fields import has_class_attribute
from tenure.replicated._loading import loads
from tenure.replicated._local import local_names
from tenure.replicated._mutating_reads import BUILTIN_LEN_METHODS, CONTAINERS
from tenure.replicated._pickling import Writer
lazy from tenure.engine._machines.fingerprint import ReachableCode

logger = get_logger("tenure.replicated")

type Key = tuple[Any, str]  # (class, module or `FieldCounter`; attribute name)
# Maps (class name, attribute name) to `(value,)`, or to `()` if the attribute was deleted. An empty class name means
# the object's own class.
type Stored = dict[tuple[str, str], tuple[object, ...]]

MISSING = sentinel("MISSING")
MAX_FRAMES_AT_CLOSE = 16  # on close, skip comparing attributes larger than this many 64 KiB pickle frames
SLOW_COMPARISON_S = 0.01  # comparing an attribute counts as slow if it takes this much CPU time
SHARED_CLASS_REASON = "several members in this process share the class"

open_instances = PerProcess(weakref.WeakSet["ClassAttributes"])
opening = PerProcess(threading.RLock)
# Class attributes changed by members that have since closed, each as (final value, initial sample).
changes_left_by_closed: weakref.WeakKeyDictionary[type, dict[str, tuple[object, Sample]]] = weakref.WeakKeyDictionary()


class Sample(NamedTuple):
    """An attribute's value at one moment.

    `data` is the pickled value. If that is None, `outline` holds a rough summary that can detect some changes.
    """

    value: object
    data: bytes | None
    outline: object


ABSENT = Sample(MISSING, b"", None)


class TooLarge(BaseException):
    """Aborts a comparison. Not an `Exception`, so that it is not mistaken for a pickling error."""


def make_frame_limiter() -> Callable[[], None]:
    frames = itertools.count()

    def check() -> None:
        if next(frames) >= MAX_FRAMES_AT_CLOSE:
            raise TooLarge

    return check


def is_data(name: str, value: object) -> bool:
    return not is_special(name) and not hasattr(type(value), "__get__") and not issubclass(type(value), type)


def has_iterator(value: Any) -> bool:
    """Whether `value` is an iterator, its `__next__`, or a small container with one of these. Files do not count."""
    kind = type(value)
    is_small = kind in (dict, frozendict, list, tuple) and len(value) <= MAX_ITEMS
    for item in [*(value.values() if kind in (dict, frozendict) else value)] if is_small else [value]:
        source = type(item.__self__ if type(item) is types.MethodWrapperType else item)
        if has_class_attribute(source, "__next__") and not issubclass(source, io.IOBase):
            return True
    return False


def can_pickle(value: object, owner: object) -> bool:
    try:
        Writer(owner).dumps(value)
    except Exception as error:
        if is_from_signal_handler(error):
            raise
        return False
    return True


def summarize_value(value: Any) -> object:
    """Summarise a value cheaply to detect changes. For a small dict or list, summarise each item."""
    outline = summarize_shallow(value)
    if isinstance(outline, int) and outline <= MAX_ITEMS and isinstance(value, dict | list):
        items = list(dict.values(value)) if isinstance(value, dict) else list.copy(value)
        return [summarize_shallow(item) for item in items]
    return outline


def summarize_shallow(value: Any) -> object:
    if type(value) in (str, bytes):  # hashed, since a cache may hold large strings
        return hex(hash(value))
    if (counter := counter_of(value)) is not None:
        return repr(counter)
    if type(value) in SCALAR_TYPES:
        return hex(value) if type(value) is int else repr(value)
    return len(value) if issubclass(type(value), CONTAINERS) and type(value).__len__ in BUILTIN_LEN_METHODS else None


class ClassAttributes:
    """Tracks the class attributes that one member uses. Not thread-safe."""

    def __init__(self, owner: object, reach: ReachableCode, member_id: int) -> None:
        """Undo changes made by members that ran earlier in this process, then record the initial values."""
        self._owner = owner
        self._assigned = None if reach.uses_setattr else set(reach.assigned)  # None if any name may be assigned
        self._member_id = member_id
        self._own = [cls for cls in type(owner).__mro__ if cls in reach.classes]
        self._other_classes = [cls for cls in reach.classes if cls not in self._own and not issubclass(cls, enum.Enum)]
        self._local = {cls: local_names(cls, type(owner)) for cls in (*reach.classes, type(owner))}
        self._globals: list[Key] = []
        self._check_iterators()
        self._globals += [*reach.counters, *reach.containers]
        known = [vars(holder).get(name) for holder, name in self._keys()]
        self._globals += [(counter, "counter") for counter in field_counters(self._other_classes, type(owner), known)]
        self._maybe_caches = reach.containers
        self._sentinels = sorted(reach.sentinels)
        self._has_copied_sentinel = False
        self._shared: set[type] = set()
        self._reported: set[Key] = set()
        self._warned_as_state: set[Key] = set()
        self._warned_as_slow: set[Key] = set()
        self._were_slow: set[Key] = set()  # attributes whose last comparison was slow
        with opening.get():
            for other in open_instances.get():
                self._shared |= (common := set(self._own).intersection(other._own))
                other._shared |= common
            open_instances.get().add(self)
            for cls in set(self._own) - self._shared:
                for name, (left, initial) in changes_left_by_closed.pop(cls, {}).items():
                    if vars(cls).get(name, MISSING) is left and name not in self._local[cls]:
                        self._reset((cls, name), initial)
            self._initial = {key: self._sample(key) for key in self._keys()}

    def _check_iterators(self) -> None:
        """Refuse an iterator that a snapshot cannot hold, since it would start from its beginning after a restart."""
        for cls, name in self._keys():
            if has_iterator(value := vars(cls)[name]) and not (cls in self._own and can_pickle(value, self._owner)):
                why = "pickled" if cls in self._own else f"stored outside {type(self._owner).__name__} and its bases"
                raise refuse(
                    "factory",
                    f"the class attribute {cls.__qualname__}.{name} holds an iterator that cannot be {why}, so it "
                    "would start again after a restart: keep a counter or a list in an attribute of the object. If no "
                    f'command advances it, make it local: @local("{name}")',
                )

    @property
    def is_whole(self) -> bool:
        """Whether snapshots capture every change detected so far."""
        return not self._reported and not self._has_copied_sentinel

    def check_sentinels(self, stored_classes: Iterable[type]) -> None:
        """Log an error if a snapshot may contain a sentinel like `FREE = object()`, which would lose its identity."""
        had_copied, self._has_copied_sentinel = self._has_copied_sentinel, False
        if self._sentinels and object in stored_classes:
            self._has_copied_sentinel = True
            if not had_copied:
                logger.error(
                    "member %d: the state of %s has a bare object(), which will no longer be identical to %s after a "
                    "snapshot is restored. Use a `sentinel` or an Enum member instead, which keep their identity",
                    self._member_id,
                    type(self._owner).__name__,
                    " or ".join(self._sentinels),
                    extra={"event": "class_attribute", "member": self._member_id},
                )

    def _keys(self) -> list[Key]:
        classes = (*self._own, *self._other_classes)
        keys = [(cls, name) for cls in classes for name, value in dict(vars(cls)).items() if is_data(name, value)]
        return [*(key for key in keys if key[1] not in self._local[key[0]]), *self._globals]

    def _sample(self, key: Key, between_frames: Callable[[], None] | None = None) -> Sample:
        value = vars(key[0]).get(key[1], MISSING)
        if value is MISSING:
            return ABSENT
        if key[0] not in self._own:
            return Sample(value, None, summarize_value(value))
        began_s = time.thread_time()
        try:
            data = Writer(self._owner, between_frames).dumps(value)
        except Exception:  # noqa: BLE001 - for example, a lock or a connection
            data = None
        self._warn_if_slow(key, time.thread_time() - began_s)
        return Sample(value, data, summarize_value(value) if data is None else None)

    def _warn_if_slow(self, key: Key, spent_s: float) -> None:
        """Warn if comparing an attribute is slow twice in a row. One slow comparison may just be garbage collection."""
        if spent_s < SLOW_COMPARISON_S:
            self._were_slow.discard(key)
        elif key not in self._were_slow:
            self._were_slow.add(key)
        elif key not in self._warned_as_slow:
            self._warned_as_slow.add(key)
            self._advise_local(
                key, f"takes {spent_s * 1000:.0f} ms to compare, which slows down every snapshot and rollback"
            )

    def _warn_now_replicated(self, key: Key) -> None:
        if key not in self._warned_as_state:
            self._warned_as_state.add(key)
            what = (
                "is now part of the replicated state: rollbacks and restarts restore its value, and deploying new "
                "code no longer changes it"
            )
            self._advise_local(key, what, ". If commands do change it, no action is needed")

    def _advise_local(self, key: Key, what: str, otherwise: str = "") -> None:
        logger.warning(
            'member %d: the class attribute %s.%s %s. If no command changes it, make it local: @local("%s")%s',
            self._member_id,
            key[0].__qualname__,
            key[1],
            what,
            key[1],
            otherwise,
            extra={"event": "class_attribute", "member": self._member_id},
        )

    def _all_keys(self) -> list[Key]:
        return list(dict.fromkeys((*self._initial, *self._keys())))

    def _sample_if_changed(self, key: Key, between_frames: Callable[[], None] | None) -> Sample | None:
        """Return a sample of the attribute if it has changed, otherwise None."""
        initial, now = self._initial.get(key, ABSENT), self._sample(key, between_frames)
        if now.value is not initial.value and self._assigned is not None and key[1] not in self._assigned:
            self._initial[key] = now  # no command assigns this name, so treat the new value as a constant
            return None
        return None if (now.data, now.outline) == (initial.data, initial.outline) else now

    def _replicable_changes(self, between_frames: Callable[[], None] | None = None) -> list[tuple[Key, Sample]]:
        changes = [(key, self._sample_if_changed(key, between_frames)) for key in self._all_keys()]
        return [(key, now) for key, now in changes if now is not None and self._is_replicable(key, now)]

    def _is_replicable(self, key: Key, now: Sample) -> bool:
        """Return whether a change can be replicated, and report the change if it cannot."""
        if key[0] not in self._own:
            self._report(key, f"only {type(self._owner).__name__} and its bases are replicated")
        elif key[0] in self._shared:
            self._report(key, SHARED_CLASS_REASON)
        elif now.data is None or self._initial.get(key, ABSENT).data is None:
            self._report(key, "it cannot be pickled")
        else:
            self._warn_now_replicated(key)
            return True
        return False

    def _report(self, key: Key, why: str) -> None:
        if key in self._reported:
            return
        self._reported.add(key)
        (holder, name), otherwise = key, ""
        if isinstance(holder, type):
            what, otherwise = (
                f"class attribute {holder.__qualname__}.{name}",
                f'. If not, make it local: @local("{name}")',
            )
        elif isinstance(holder, FieldCounter):
            what = f"counter used by the field {holder.field}"
        else:
            what = f"global {holder.__name__}.{name}"
        logger.log(
            logging.WARNING if key in self._maybe_caches else logging.ERROR,
            "member %d: the %s has changed, but %s. The change is not saved in snapshots or undone by rollbacks. If "
            "the value is part of your state, keep it in a new attribute of the object%s",
            self._member_id,
            what,
            why,
            otherwise,
            extra={"event": "class_attribute", "member": self._member_id},
        )

    def changed(self, between_frames: Callable[[], None] | None) -> Stored:
        """Return the class attributes to store in a snapshot. `between_frames` is called after each pickle frame."""
        stored: Stored = {}
        for (cls, name), now in self._replicable_changes(between_frames):
            is_added = cls is type(self._owner) and self._initial.get((cls, name), ABSENT) is ABSENT
            stored["" if is_added else cls.__qualname__, name] = () if now is ABSENT else (now.value,)
        return stored

    def restore(self, stored: Stored) -> None:
        """Restore the attributes that `changed` returned, and reset all others to their initial values."""
        for key, _ in self._replicable_changes():
            self._reset(key, self._initial.get(key, ABSENT))
            self._initial[key] = self._sample(key)  # resample, since a copy (of a set, say) may pickle differently
        for (class_name, name), values in stored.items():
            if name in self._local[type(self._owner)]:
                continue
            key = (self._class_of(class_name, name), name)
            if key[0] in self._shared:
                self._report(key, SHARED_CLASS_REASON)
                continue
            self._warn_now_replicated(key)
            if self._assigned is not None:
                self._assigned.add(name)
            if values:
                setattr(*key, values[0])
            elif name in vars(key[0]):
                delattr(*key)

    def _class_of(self, class_name: str, name: str) -> type:
        """Find the class for a stored attribute. Newer code may have renamed the class or moved the attribute."""
        declaring = [cls for cls in self._own if class_name and self._initial.get((cls, name), ABSENT) is not ABSENT]
        named = [cls for cls in declaring or self._own if cls.__qualname__ == class_name]
        return (*named, *declaring, type(self._owner))[0]

    def _reset(self, key: Key, initial: Sample) -> None:
        if initial is ABSENT:
            if key[1] in vars(key[0]):
                delattr(*key)
        elif initial.data is not None:
            setattr(*key, loads(initial.data, self._owner))

    def close(self) -> None:
        """Record the changed attributes, so that the next member opened in this process can reset them."""
        with opening.get():
            open_instances.get().discard(self)
            for key in self._all_keys():
                try:
                    if (now := self._sample_if_changed(key, make_frame_limiter())) is None:
                        continue
                    self._is_replicable(key, now)
                except TooLarge:  # assume that the attribute changed
                    pass
                cls, name = key
                if cls in self._own:
                    left = changes_left_by_closed.setdefault(cls, {})
                    initial = left[name][1] if name in left else self._initial.get(key, ABSENT)
                    left[name] = (vars(cls).get(name, MISSING), initial)
