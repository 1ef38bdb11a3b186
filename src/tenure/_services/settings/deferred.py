"""`DeferredFeed`: the source of a settings object whose store is not open yet. Reading a field opens the store.

A settings object is a proxy that reads from a *source*. This is usually a `LiveSettings`, which maintains an instance
of the *model* (the user's dataclass or pydantic model). `DeferredFeed` takes its place until the store is open.
"""

from typing import Any, cast
lazy from collections.abc import Callable

from tenure._api.codec import read_from
from tenure._process.forks import UNSET_MARK
from tenure._process.shielding import in_thread
from tenure._services.settings.models import ModelBuilder
from tenure._services.settings.proxy import make_proxy, source_of
lazy from tenure._process.forks import Mark
lazy from tenure._services.settings.live import LiveSettings


class DeferredFeed:
    """A thread-safe placeholder that opens the store on first use, then delegates to the real `LiveSettings`."""

    def __init__(
        self,
        model: type,
        declare: Callable[[], object],
        when_open: Callable[[Callable[[], object]], None],
        *,
        copy: bool,
    ) -> None:
        """Create the settings object for `model` without opening the store.

        `declare()` opens the store and returns the real settings object. `when_open(call)` defers `call` until the
        store is open.
        """
        ModelBuilder(model)  # reject an invalid model early
        self._declare = declare
        self._when_open = when_open
        self._live: LiveSettings | None = None
        self._placeholder = placeholder_instance(model, self._feed)
        self.proxy = make_proxy(self, model, copies=copy)

    def _feed(self) -> LiveSettings:
        if self._live is None:
            self._live = cast("LiveSettings", source_of(self._declare()))
            read_from(self.proxy, self._live)
        return self._live

    @property
    def prefix(self) -> bytes:
        """The prefix of the settings' keys. Accessing this property opens the store."""
        return self._feed().prefix

    @property
    def here(self) -> Mark:
        """A flag whose first item is true if the store is open and a reader need not call `resume`."""
        return UNSET_MARK if self._live is None else self._live.here

    @property
    def current(self) -> Any:
        """The newest instance of the model, or a placeholder until the store is open."""
        return self._placeholder if self._live is None else self._live.current

    def resume(self) -> None:
        """Open the store if necessary, and start keeping the settings up to date in this process."""
        if not (feed := self._feed()).here[0]:
            feed.resume()

    def is_current(self) -> bool:
        """Open the store if necessary, and return whether the settings are being kept up to date."""
        return self._feed().is_current()

    def errors(self) -> dict[str, str]:
        """Open the store if necessary, and return the validation error for each invalid field."""
        return self._feed().errors()

    def wait(self, timeout_s: float) -> bool:
        """Open the store if necessary, and wait until the settings reflect every acknowledged write.

        Returns False if `timeout_s` seconds pass first.
        """
        return self._feed().wait(timeout_s)

    async def wait_async(self, timeout_s: float) -> bool:
        """The asyncio version of `wait`."""
        return await (self._live or await in_thread(self._feed)).wait_async(timeout_s)

    def add_callback(self, callback: Callable[[Any, Any], object]) -> None:
        """Register a callback once the store is open. Called at import time, so it must not open the store itself."""
        self._when_open(lambda: self._feed().add_callback(callback))


def placeholder_instance(model: type, feed: Callable[[], LiveSettings]) -> object:
    """Return the placeholder that `isinstance`, `repr` and `dir` see before the first field is read."""
    takes_extras = getattr(model, "model_config", {}).get("extra") == "allow"

    class Unread:
        __class__ = model

        def __getattr__(self, name: str) -> Any:
            # Pydantic's extra fields can only be discovered by reading the store.
            if takes_extras and not name.startswith("_") and name != "model_extra":
                return getattr(feed().current, name)
            if name.startswith("__") and name != "__dict__":
                return getattr(model, name)
            raise AttributeError(f"{model.__name__!r} object has no attribute {name!r}")

        def __repr__(self) -> str:
            return f"<{model.__name__}, not read yet>"

    return Unread()
