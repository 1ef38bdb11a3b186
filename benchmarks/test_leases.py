"""The single-caller cases of `tenure bench --leases`, for pytest-benchmark. Run `make microbenchmarks`.

Each round is a single call. In the JSON output, `extra_info` holds each case's percentiles, quorum rounds and measured
round-trip time. The leaders run in this process, so the `GetItem` handler shares the GIL with the client.
"""

import contextlib
from array import array
from functools import partial
from statistics import median

import pytest

from tenure._bench.leases.clients import KEY, connected
from tenure._bench.leases.cluster import CALLS, GET, Cluster, missing_extra_hint
from tenure._bench.leases.comparison import DELAYS_MS
from tenure._bench.leases.loads import nothing
from tenure._bench.leases.results import Side
from tenure._bench.timing import time_each_call_ns

READS = ("lease", "read_index")
MAX_CALLS = 10_000


class Local:
    """An in-process substitute for `Remote`."""

    def __init__(self, name, factory, *arguments):
        self.served = factory(*arguments)
        self.close = self.served.close

    def call(self, method, *arguments):
        return getattr(self.served, method)(*arguments)


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    folder = tmp_path_factory.mktemp("leases")
    with contextlib.ExitStack() as stack:
        yield {reads: stack.enter_context(Cluster(folder, reads, Local)) for reads in READS}


@pytest.mark.parametrize("reads", READS)
@pytest.mark.parametrize("delay_ms", DELAYS_MS, ids="{}ms".format)
@pytest.mark.parametrize("call", CALLS)
def test_delayed(benchmark, request, clusters, call, delay_ms, reads):
    if lacking := missing_extra_hint(call):
        pytest.skip(lacking)
    cluster = clusters[reads]
    member = cluster.leader.served
    cluster.set_delay(delay_ms)
    cluster.await_leader()
    benchmark.group = f"{call}, with a delay between the members"
    own_get = contextlib.nullcontext(partial(member.store.get, KEY))
    with own_get if call == GET else connected(cluster.exchanges[call]) as read:
        count = float(request.config.getoption("benchmark_max_time")) * 1e9 / median(time_each_call_ns(read, 3))
        before = member.counts()
        benchmark.pedantic(read, rounds=max(3, min(MAX_CALLS, round(count))))
    if benchmark.enabled:
        after = member.counts()
        side = Side(rounds=after.rounds - before.rounds, misses=after.misses - before.misses)
        side.timings.add(array("q", (round(seconds * 1e9) for seconds in benchmark.stats.stats.data)))
        benchmark.extra_info |= side.as_dict() | {"round_trip_ns": median(cluster.round_trips(3))}


@pytest.mark.benchmark(group=f"{GET}, with a delay between the members")
def test_timer_overhead(benchmark):
    assert benchmark.pedantic(nothing, rounds=MAX_CALLS) is None
