"""Runs the Grafana dashboard's queries in a real Prometheus that scrapes real members and workers."""

import contextlib
import json
import math
import os
import shutil
import signal
import sys
import urllib.parse
import urllib.request
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.processes import Process, freeze, plain
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER, environment
from tests.integration.docs.documents import parsed

import tenure.admin
from tenure.admin.client import exchange

DASHBOARD = Path(__file__).parents[3] / "deploy" / "grafana-dashboard.json"
QUERIES = [
    target["expr"].replace("$job", "shop").replace("$__rate_interval", "1m")
    for panel in json.loads(DASHBOARD.read_text())["panels"]
    for target in panel["targets"]
]
[WORKERS_HIT_RATE] = [query for query in QUERIES if "tenure_worker_" in query]
APPLICATION = """
import os, prometheus_client, tenure, tenure.prometheus

store = tenure.open(shared=True)
prometheus_client.REGISTRY.register(tenure.prometheus.Collector(store))
metrics = prometheus_client.make_wsgi_app()
store.get("visits")  # only the first read may come before the lease
open(f"{os.getpid()}.worker", "w").close()

def app(environ, start_response):
    for _ in range(10):
        store.get("visits")
    return metrics(environ, start_response)
"""


@pytest.fixture
def group(tmp_path):
    """Yield a three-member cluster, its admin addresses and its CA certificate."""
    authority = Authority(tmp_path, days=2)
    own = authority.issue()
    certificate = shutil.copy(own.certificate, f'{tmp_path}/a "quoted\\ label.crt')
    config = replace(STABLE, certificate_file=certificate, key_file=own.key, authority_file=authority.certificate)
    with LocalCluster(config=config) as cluster, contextlib.ExitStack() as stack:
        admins = free_addresses(cluster.stores)
        https = tenure.admin.ServerCertificate(certificate, own.key)
        for id, store in cluster.stores.items():
            stack.enter_context(tenure.admin.serve(store, admins[id], certificate=https, admins=admins))
        yield cluster, admins, authority.certificate


@pytest.fixture
def prometheus(group, tmp_path):
    """The address of a Prometheus that scrapes the group."""
    _, admins, authority = group
    job = {"job_name": "shop", "scrape_interval": "1s", "scheme": "https", "tls_config": {"ca_file": authority}}
    job["static_configs"] = [{"targets": list(admins.values())}]
    with scraping(job, tmp_path) as address:
        yield address


@contextlib.contextmanager
def scraping(job, tmp_path):
    """Run a Prometheus with this job, and yield its address."""
    (tmp_path / "scrape.yml").write_text(json.dumps({"scrape_configs": [job]}))
    address = free_addresses([0])[0]
    command = ["prometheus", "--config.file=scrape.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with Process(command, cwd=tmp_path, env=plain()):
        yield address


def evaluate(prometheus, query):
    """The labels and the value of each series in the query's result."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{prometheus}/api/v1/query?query={urllib.parse.quote(query)}", timeout=HANG_S) as answer:
        return [(one["metric"], float(one["value"][1])) for one in json.load(answer)["data"]["result"]]


@contextlib.contextmanager
def two_workers(folder, address, reads):
    """Run the application under gunicorn with a store of its own, and yield the pids of the workers."""
    folder.mkdir()
    (folder / "app.py").write_text(APPLICATION)
    settings = {f"TENURE_{name.upper()}": str(value) for name, value in settings_of(STABLE).items()}
    variables = environment() | settings | {"TENURE_URL": "data", "TENURE_READS": reads}
    command = [sys.executable, "-m", "gunicorn", "app:app", "--workers=2", "--timeout=0", f"--bind={address}"]
    with Process(command, log=folder / "log", cwd=folder, env=variables, start_new_session=True) as server:
        wait_until(lambda: len(list(folder.glob("*.worker"))) == 2, "both workers")
        yield [int(path.stem) for path in folder.glob("*.worker")]
        server.stop()


def test_members_gather_reports_and_certificate_dates_over_https(group):
    _, admins, authority = group

    def complete():
        _, view = exchange(admins[1], "GET", "/page/group", timeout=HANG_S, tls=tenure.admin.client_tls(authority))
        return [bool(one.get("report", {}).get("certificates")) for one in view["members"]] == [True] * 3

    wait_until(complete, "all three reports", ignoring=NO_ANSWER)


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus")
def test_every_dashboard_query_returns_finite_values(group, prometheus):
    def gives_numbers(query):
        for store in group[0].stores.values():
            store.increment("load")
            store.get("load")
        series = evaluate(prometheus, query)
        return series and all(math.isfinite(value) for _, value in series)

    queries = [query for query in QUERIES if query != WORKERS_HIT_RATE]
    assert queries
    for query in queries:
        # Also try without the fallback, which would hide a typo. The expiring certificate provides a notice.
        for variant in {query, query.removesuffix(" or vector(0)")}:
            wait_until(partial(gives_numbers, variant), variant, ignoring=NO_ANSWER)


def test_documented_hit_rate_query_matches_the_dashboard():
    shown = ["".join(block.text.split()) for block in parsed("docs/monitoring.md")]
    assert "".join(WORKERS_HIT_RATE.split()) in shown


@pytest.mark.long
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus")
def test_the_hit_rate_shows_whether_workers_read_under_a_lease(tmp_path):
    pytest.importorskip("gunicorn", reason="no build for this interpreter")
    pytest.importorskip("prometheus_client")
    servers = free_addresses(["lease", "read_index"])
    job = {"job_name": "shop", "scrape_interval": "1s", "static_configs": [{"targets": list(servers.values())}]}
    with (
        scraping(job, tmp_path) as prometheus,
        two_workers(tmp_path / "lease", servers["lease"], "lease") as with_lease,
        two_workers(tmp_path / "read_index", servers["read_index"], "read_index") as without_lease,
    ):

        def have_rates(pids):
            series = evaluate(prometheus, "rate(tenure_shared_lease_hits_total[10m])")
            return {int(labels["pid"]) for labels, _ in series} >= set(pids)

        # The kernel may give every scrape to the same worker, so each server runs one worker at a time.
        first, second = zip(with_lease, without_lease, strict=True)
        for running, paused in ((first, second), (second, first)):
            for pid in paused:
                freeze(pid)
            wait_until(partial(have_rates, running), "two scrapes of each worker", ignoring=NO_ANSWER)
            for pid in paused:
                os.kill(pid, signal.SIGCONT)

        def hit_rates():
            return {labels["instance"]: value for labels, value in evaluate(prometheus, WORKERS_HIT_RATE)}

        # Retry until hits outweigh any lease miss caused by a stall.
        wait_until(lambda: 0.9 < hit_rates()[servers["lease"]] <= 1, "nearly all reads are hits")
        assert hit_rates()[servers["read_index"]] == 0
        of_members = evaluate(prometheus, "max_over_time(tenure_python_lease_hits_total[10m])")
        assert {value for _, value in of_members} == {0}, "the hits of workers are counted separately"
