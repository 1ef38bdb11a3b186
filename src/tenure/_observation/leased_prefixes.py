"""Reports whether each `read_mostly` prefix is leased, and if not, why: as a leader sees it, or as a client does."""

lazy from collections.abc import Iterable, Iterator, Mapping, Sequence

from tenure._api.read_mostly import EXPLANATIONS, LeaseState
from tenure._observation.families import Family, Sample
from tenure._observation.inspection import display_bytes
lazy from tenure._api.backend import Backend
lazy from tenure._observation.schema import LeasedPrefix


def describe_prefixes(states: Mapping[bytes, int], group: int) -> list[LeasedPrefix]:
    """Describe the prefixes of one group, given the `LeaseState` of each."""
    return [
        {"prefix": display_bytes(prefix), "group": group, "state": state.name.lower(), "meaning": EXPLANATIONS[state]}
        for prefix, state in zip(states, map(LeaseState, states.values()), strict=True)
    ]


def prefixes_of_client(backends: Sequence[Backend]) -> list[LeasedPrefix]:
    """Describe the prefixes that this process has asked for, in each group of a store."""
    reports = enumerate(backend.monitor.leased_prefixes() for backend in backends)
    return [row for group, report in reports if report for row in describe_prefixes(report.states, group)]


def client_read_counts(backends: Iterable[Backend]) -> tuple[int, int]:
    """Count this process's reads under `read_mostly` prefixes: those from memory, and the others."""
    reports = [report for backend in backends if (report := backend.monitor.leased_prefixes())]
    return sum(report.hits for report in reports), sum(report.misses for report in reports)


def state_metric(name: str, meaning: str, prefixes: Iterable[LeasedPrefix], labels: Mapping[str, str]) -> Family:
    """Return a gauge that is 1 for the current state of each prefix."""
    # Prometheus refuses a series that appears twice, as it could for two stores.
    series = {frozendict(prefix=row["prefix"], group=str(row["group"]), state=row["state"]): 1 for row in prefixes}
    return Family(name, "gauge", meaning, [Sample({**labels, **own}, 1) for own in series])


def client_metrics(stores: Sequence[Sequence[Backend]], process: Mapping[str, str]) -> Iterator[Family]:
    """Yield the metrics of this process's leases, if it has asked for any. Each store is given by its backends."""
    if prefixes := [row for backends in stores for row in prefixes_of_client(backends)]:
        meaning = "1 for the state of each of this process's `read_mostly` prefixes: `leased`, or why not"
        yield state_metric("read_mostly_state", meaning, prefixes, process)
        counts = client_read_counts(backend for backends in stores for backend in backends)
        for name, source, count in zip(("hits", "misses"), ("memory", "the network"), counts, strict=True):
            meaning = f"reads under `read_mostly` prefixes that this process has answered from {source}"
            yield Family(f"read_mostly_{name}_total", "counter", meaning, [Sample(process, count)])
