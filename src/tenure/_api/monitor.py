"""`Monitor`: the status and metrics of one backend, for operators and for error messages.

A *backend* connects a store to one Raft group, whose servers are its *members*. A *replica* is a copy of the store in
this machine's memory. Reads and writes never depend on a monitor, and its results need not be linearizable. All methods
are thread-safe.
"""

from typing import Any, Literal, NamedTuple, Protocol
lazy from collections.abc import Mapping, Sequence

from tenure.errors import InvalidArgument
lazy from tenure._store.views.reading import View


class Metric(NamedTuple):
    """One Prometheus metric that is specific to a kind of backend.

    Attributes:
        name: the metric's name without the prefix `tenure_`. A counter's name ends with `_total`.
        kind: "counter" if the value only grows, and otherwise "gauge".
        help: the metric's description.
        value: the metric's value in this process.
    """

    name: str
    kind: Literal["counter", "gauge"]
    help: str
    value: float


class Overview(NamedTuple):
    """The status that the admin page shows for a store that has no member in this process.

    Every visitor to the page can see this status, so it must contain no secrets.

    Attributes:
        headline: the backend's state, in a few words.
        facts: a short table of labels and values.
        needs_attention: whether to show the headline as a warning. The page checks for outages separately.
    """

    headline: str
    facts: Sequence[tuple[str, str]] = ()
    needs_attention: bool = False


class LeasedPrefixes(NamedTuple):
    """The `read_mostly` prefixes of a connection in one group, and how many reads there were answered from memory."""

    states: Mapping[bytes, int]  # each is a `LeaseState`
    hits: int
    misses: int


class MonitoredBackend(Protocol):
    """The methods of `Backend` that `Monitor` uses. `Backend` documents them."""

    def view(self) -> View | None: ...
    def fence(self, deadline: float | None) -> View | None: ...
    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any: ...


class Monitor[B: MonitoredBackend]:
    """Reports the status and metrics of one backend. Each kind of backend overrides the defaults in a subclass.

    A monitor has no state besides its backend.
    """

    def __init__(self, backend: B) -> None:
        self.backend = backend

    def diagnosis(self) -> str:
        """Explain why calls go unanswered, as an error message suffix. Returns "" if unknown. May block briefly."""
        return ""

    def notices(self) -> Mapping[str, str]:
        """Return operator notices from the member that holds the replica, keyed by code. May block briefly."""
        return {}

    def overview(self) -> Overview:
        """Return the status that the admin page shows in place of Raft's details. May block briefly."""
        return Overview("The store is working")

    def metrics(self) -> Sequence[Metric]:
        """Return the metrics of this kind of backend, for the Prometheus collector and /metrics. Never blocks."""
        return ()

    def read_counts(self) -> tuple[int, int] | None:
        """Return how many reads in this process found a valid read lease, and how many did not.

        Returns None if the backend does not count reads, or if the member's own metrics already report the counts.
        """
        return None

    def leased_prefixes(self) -> LeasedPrefixes | None:
        """Return the state of this process's leases, or None unless it is connected with `read_mostly`."""
        return None

    def state_hash(self) -> int:
        """Return the hash of the replica's data. Raises `InvalidArgument` without a replica."""
        if (view := self.backend.view()) is None:
            raise InvalidArgument("state_hash needs a member in this process; use `tenure.open`", field="state_hash")
        return view.state_hash
