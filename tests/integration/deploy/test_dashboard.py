"""Every query of the Grafana dashboard gives numbers in a real Prometheus that scrapes real members over HTTPS."""

from __future__ import annotations

import contextlib
import json
import math
import shutil
import urllib.parse
import urllib.request
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER, plain

import tenure.admin
from tenure.admin.client import exchange

DASHBOARD = Path(__file__).parents[3] / "deploy" / "grafana-dashboard.json"


@pytest.fixture
def group(tmp_path):
    """Three members, their admin addresses, and the authority of their certificate."""
    authority = Authority(tmp_path)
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
    (tmp_path / "scrape.yml").write_text(json.dumps({"scrape_configs": [job]}))
    address = free_addresses([0])[0]
    command = ["prometheus", "--config.file=scrape.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with Process(command, cwd=tmp_path, env=plain()):
        yield address


def test_members_gather_reports_and_certificate_dates_over_https(group):
    _, admins, authority = group

    def complete():
        _, view = exchange(admins[1], "GET", "/page/group", timeout=HANG_S, tls=tenure.admin.client_tls(authority))
        return [bool(one.get("report", {}).get("certificates")) for one in view["members"]] == [True] * 3

    wait_until(complete, "all three reports", ignoring=NO_ANSWER)


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs prometheus")
def test_every_query_gives_numbers(group, prometheus):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def gives_numbers(query):
        for store in group[0].stores.values():
            store.increment("load")
            store.get("load")
        with opener.open(
            f"http://{prometheus}/api/v1/query?query={urllib.parse.quote(query)}", timeout=HANG_S
        ) as answer:
            series = json.load(answer)["data"]["result"]
        return series and all(math.isfinite(float(one["value"][1])) for one in series)

    queries = [target["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"] for target in panel["targets"]]
    assert queries
    for query in queries:
        query = query.replace("$job", "shop").replace("$__rate_interval", "1m")
        # The fallback would hide a misspelt metric. There are notices here, since the certificate expires soon.
        for variant in {query, query.removesuffix(" or vector(0)")}:
            wait_until(partial(gives_numbers, variant), variant, ignoring=NO_ANSWER)
