"""`Monitor`: what one backend reports about itself, for operators and for error messages.

No read or write depends on it, and its answers are not linearizable. Any thread may call anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, Protocol, TypeVar

from tenure._api.views import count_keys
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from tenure._store.reading import View

__all__ = ["Metric", "Monitor", "Overview"]


class Metric(NamedTuple):
    """A number of a backend's own, for Prometheus.

    Attributes:
        name: without the prefix `tenure_`. That of a counter ends with `_total`.
        kind: whether it only grows.
        help: what it means.
        value: its value in this process.
    """

    name: str
    kind: Literal["counter", "gauge"]
    help: str
    value: float


class Overview(NamedTuple):
    """What the admin page shows of a store that has no member in this process. Every visitor sees it: no secrets.

    Attributes:
        headline: the state of this way to the store, in a few words.
        facts: a short table of labels and values.
        needs_attention: whether the headline is a warning. The page finds out by itself that the store does not answer.
    """

    headline: str
    facts: Sequence[tuple[str, str]] = ()
    needs_attention: bool = False


class Readable(Protocol):
    """What the defaults need from a `Backend`, which documents the calls."""

    def view(self) -> View | None: ...
    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any: ...


B = TypeVar("B", bound=Readable)


class Monitor(Generic[B]):
    """Each way overrides what it knows more about. A monitor has no state besides its backend."""

    def __init__(self, backend: B) -> None:
        self.backend = backend

    def diagnosis(self) -> str:
        """Return what keeps calls from being answered, as a suffix for an error message. It may wait a little."""
        return ""

    def notices(self) -> Mapping[str, str]:
        """Return what the replica's member tells operators, by code. It may wait a little."""
        return {}

    def overview(self) -> Overview:
        """Return what the admin page shows in place of Raft's details. It may wait a little."""
        return Overview("The store is working")

    def metrics(self) -> Sequence[Metric]:
        """Return the backend's own numbers, for the collector and for /metrics. It does not wait."""
        return ()

    def read_counts(self) -> tuple[int, int] | None:
        """Return the lease hits and misses of this process, unless the metrics of a member have them."""
        return None

    def count(self) -> int:
        """Return the number of keys."""
        view = self.backend.view()
        return int(self.backend.query([b"DBSIZE"], None)) if view is None else count_keys(view)

    def state_hash(self) -> int:
        """Return the hash of the member's state."""
        if (view := self.backend.view()) is None:
            raise InvalidArgument("this needs a member in this process: `tenure.open`", field="state_hash")
        return view.state_hash
