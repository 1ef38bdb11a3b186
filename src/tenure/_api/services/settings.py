"""Settings objects: a thread watches a prefix and builds a new instance of the model after each change.

The thread reads the whole prefix again instead of applying single changes. So every instance shows one state of the
store, and never half of a transaction. Callers hold a proxy that passes attribute reads on to the newest instance.
"""

from __future__ import annotations

import copy
import dataclasses
import logging
import threading
import time
from typing import TYPE_CHECKING, Any, NoReturn

from tenure._api import commands
from tenure._api.services.settings_models import builder_of
from tenure._process.clock import now_s
from tenure._process.forks import NOWHERE, PerProcess, is_uwsgi_master, this_process
from tenure.errors import Closed, Compacted, Conflict, InvalidArgument, MemberFailed, TenureError, Timeout

if TYPE_CHECKING:
    from tenure._api.services.store_calls import StoreCalls
    from tenure._process.forks import Mark

__all__ = ["Feed"]

logger = logging.getLogger("tenure.settings")

RETRY_S = 0.05
CHILD_WAIT_S = 1.0  # the longest that the first read of a field waits in a forked child
MAX_AGE_S = 0.5  # of the values in uWSGI's master, where the caller reads them again
WARNING_INTERVAL_S = 60.0


class Feed:
    """Keeps an instance of a model current. Any thread.

    Attributes:
        proxy: what `store.settings` returns.
        current: the newest valid instance.
        here: the mark of the process whose thread updates `current`.
    """

    def __init__(self, store: StoreCalls, prefix: bytes, model: type) -> None:
        self._store = store
        self._prefix = prefix
        self._name = prefix.decode(errors="replace")
        self._build = builder_of(model)
        self._starting = PerProcess(threading.Lock)
        self._values: dict[str, bytes] | None = None
        self.current: Any = None
        self.here = NOWHERE
        self._fresh_until = 0.0
        self.proxy = proxy_of(self, model)

    def start(self, timeout_s: float | None = None) -> None:
        """Read the settings and start this process's thread, unless that is done."""
        if self.here[0]:
            return
        values, version = self._read(timeout_s)  # before the lock, so that each caller waits by its own timeout
        with self._starting.get():
            if not self.here[0]:
                self._publish(values)
                self._follow_from(version)

    def resume(self) -> None:
        """`start` in a process that has no thread for it. While the group does not answer, the former values stay."""
        if is_uwsgi_master() and now_s() < self._fresh_until:
            return
        try:
            self.start(CHILD_WAIT_S)
        except (Timeout, Closed, MemberFailed):
            with self._starting.get():
                if not self.here[0]:
                    self._follow_from(None)

    def _follow_from(self, version: int | None) -> None:
        if is_uwsgi_master():
            self._fresh_until = now_s() + MAX_AGE_S
            return
        here = this_process().here
        threading.Thread(target=self._follow, args=(version, here), name="tenure-settings", daemon=True).start()
        self.here = here

    def _read(self, timeout_s: float | None) -> tuple[dict[str, bytes], int]:
        deadline, skip = commands.deadline_of(timeout_s), len(self._prefix)
        while True:
            try:
                with self._store.snapshot(timeout=commands.left_of(deadline)) as state:
                    values = {key[skip:].decode(errors="replace"): value for key, value in state.items(self._prefix)}
                    return values, state.version
            except Conflict:  # over a connection, a key changed between two pages
                continue

    def _publish(self, values: dict[str, bytes]) -> None:
        if values == self._values:
            return
        try:
            self.current = self._build(values)
        except Exception as error:  # the model's own validation may raise anything
            problem = f"the settings below {self._name!r} are invalid: {error}"
            if self.current is None:
                raise InvalidArgument(problem, field="model") from error
            logger.error("%s; the last valid settings stay in use", problem)
        self._values = values

    def _reload(self) -> int:
        values, version = self._read(None)
        self._publish(values)
        return version

    def _follow(self, version: int | None, here: Mark) -> None:
        """`version` is the state that `current` shows; None if that has to be read first."""
        quiet_until = 0.0
        while here[0]:  # under gevent, a thread survives a fork
            try:
                if version is None:
                    version = self._reload()
                for change in self._store.watch(self._prefix, after=version):
                    if not here[0]:
                        return
                    if change.version > version:
                        version = self._reload()
            except Compacted:
                pass
            except Exception as error:  # also `Closed`, with which a watch of a shared store ends in a long takeover
                if self._store_is_closed():
                    return
                if time.monotonic() >= quiet_until:
                    unexpected = not isinstance(error, TenureError)
                    logger.warning(
                        "the settings below %r may be out of date: %s", self._name, error, exc_info=unexpected
                    )
                    quiet_until = time.monotonic() + WARNING_INTERVAL_S
                time.sleep(RETRY_S)
            version = None

    def _store_is_closed(self) -> bool:
        try:
            self._store._groups.check()
        except Closed:
            return True
        return False


def proxy_of(feed: Feed, model: type) -> Any:
    """An object that stands for the newest instance. `feed` is in a closure, so no name collides with a field."""

    def current() -> Any:
        feed.resume()
        return feed.current

    class Settings:
        __slots__ = ()
        __hash__ = None  # type: ignore[assignment]

        def __getattribute__(self, name: str) -> Any:
            if not feed.here[0]:
                feed.resume()
            return getattr(feed.current, name)

        def __setattr__(self, name: str, value: object) -> NoReturn:
            raise AttributeError(f"settings are read-only: to change {name!r}, write its key with store.json")

        def __copy__(self) -> Any:
            return copy.copy(current())

        def __eq__(self, other: object) -> bool:
            return other is self or bool(current() == other)

        def __repr__(self) -> str:
            return repr(current())

    if dataclasses.is_dataclass(model):  # `asdict` and `replace` look at the type, and not at `__class__`
        Settings.__dataclass_fields__ = model.__dataclass_fields__  # type: ignore[attr-defined]
    return Settings()
