"""The examples in `deploy/` parse, are internally consistent, and start members that form a cluster.

No containers are used. Each member gets its own loopback address, and the test supplies the host names.
"""

import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import tomllib
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml
from tests.harness.certificates import Authority, openssl
from tests.harness.names import Names, own_names
from tests.harness.processes import TENURE, Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.docs.documents import commands, parsed

from tenure._configuration.settings_file import parse_settings
from tenure.engine._network.credentials import new_secret

DEPLOY = Path(__file__).parents[3] / "deploy"
MOUNTED = "/etc/tenure"


def manifest() -> dict[str, Any]:
    """Return the Kubernetes example's resources by kind and name."""
    found = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in found}


def pods() -> tuple[str, dict[str, tuple[list[str], dict[str, str]]]]:
    """Return the settings, and each pod's command and environment by host name."""
    known = manifest()
    stateful = known["StatefulSet/tenure"]["spec"]
    (container,) = stateful["template"]["spec"]["containers"]
    found = {}
    for ordinal in range(stateful["replicas"]):
        pod = f"tenure-{ordinal}"
        found[f"{pod}.{stateful['serviceName']}"] = (container["command"], {"HOSTNAME": pod})
    return known["ConfigMap/tenure"]["data"]["cluster.toml"], found


def services() -> tuple[str, dict[str, tuple[list[str], dict[str, str]]]]:
    """Like `pods`, for the Compose example."""
    known = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    found = {name: (["tenure", *one["command"]], {}) for name, one in known["services"].items()}
    return known["configs"]["cluster"]["content"], found


@pytest.mark.parametrize("example", [pods, services])
def test_example_settings_parse_and_use_each_members_host_name(example, tmp_path) -> None:
    text, members = example()
    table = tomllib.loads(text.replace(f"{MOUNTED}/secrets", str(make_secrets(tmp_path))))
    assert len(members) == 3
    for id, name in enumerate(members, 1):
        own = parse_settings(table, member_id=id).own
        assert [own.peer, own.redis, own.admin] == [f"{name}:7101", f"{name}:6379", f"{name}:7201"]


def test_manifest_labels_ports_and_volumes_are_consistent() -> None:
    known = manifest()
    stateful = known["StatefulSet/tenure"]["spec"]
    template = stateful["template"]
    labels = template["metadata"]["labels"]
    (container,) = template["spec"]["containers"]
    ports = {one["name"]: one["containerPort"] for one in container["ports"]}
    assert ports == {"peer": 7101, "redis": 6379, "admin": 7201}
    headless = known[f"Service/{stateful['serviceName']}"]["spec"]
    assert headless["publishNotReadyAddresses"] is True
    assert headless["clusterIP"] == "None"
    for name in ("Service/tenure", "Service/tenure-redis"):
        assert known[name]["spec"]["selector"] == labels
        assert {one["name"]: one["port"] for one in known[name]["spec"]["ports"]}.items() <= ports.items()
    assert known["PodDisruptionBudget/tenure"]["spec"]["selector"]["matchLabels"] == labels
    volumes = {one["metadata"]["name"] for one in stateful["volumeClaimTemplates"]}
    volumes |= {one["name"] for one in template["spec"]["volumes"]}
    assert {one["name"] for one in container["volumeMounts"]} == volumes
    assert template["spec"]["terminationGracePeriodSeconds"] > 10


def test_startup_probe_allows_slow_loading_and_does_not_require_a_quorum() -> None:
    (container,) = manifest()["StatefulSet/tenure"]["spec"]["template"]["spec"]["containers"]
    startup = container["startupProbe"]
    assert startup["periodSeconds"] * startup["failureThreshold"] >= 600
    assert startup["httpGet"] == container["livenessProbe"]["httpGet"] != container["readinessProbe"]["httpGet"]


def verify_strictly(folder: Path, *expectation: str) -> None:
    """Verify the certificate in `folder` as strictly as Python does."""
    openssl("verify", "-x509_strict", *expectation, "-CAfile", f"{folder}/authority.crt", f"{folder}/member.crt")


@pytest.mark.uninstrumented  # bash cannot run with a sanitizer's library
def test_openssl_recipe_covers_the_manuals_hosts(tmp_path) -> None:
    script = "\n".join(commands(parsed("docs/security.md", "Your own authority")))
    subprocess.run(["bash", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
    for host in ("10.0.0.1", "10.0.0.2", "10.0.0.3"):
        verify_strictly(tmp_path, "-verify_ip", host)
    verify_strictly(tmp_path, "-verify_hostname", "shop.example.com")


def test_documented_credentials_cover_every_file_and_host_name_in_the_manifest(tmp_path) -> None:
    pytest.importorskip("cryptography")
    comment = (DEPLOY / "kubernetes.yaml").read_text().replace("\\\n#", "")
    [arguments] = re.findall(r"^# +tenure (init .*)$", comment, re.MULTILINE)
    subprocess.run([*TENURE, *shlex.split(arguments)], cwd=tmp_path, check=True, capture_output=True)
    [folder] = [tmp_path / name for name in re.findall(r"--from-file=(\S+)", comment)]
    settings, pod_names = pods()
    table, files = tomllib.loads(settings), {path.name for path in folder.iterdir()}
    assert {Path(file).name for name, file in table.items() if name.endswith("_file")} < files
    names = {one[kind].rpartition(":")[0] for one in table["members"].values() for kind in ("peer", "redis", "admin")}
    assert names == set(pod_names)
    names |= {"tenure-redis", *(f"{name}.default.svc.cluster.local" for name in (*names, "tenure-redis"))}
    for name in sorted(names):
        verify_strictly(folder, "-verify_hostname", name)


def make_secrets(folder: Path) -> Path:
    """Create the files of the manifest's secret."""
    authority = Authority(folder)
    own = authority.issue()
    assert [authority.certificate, own.certificate, own.key] == [
        str(folder / name) for name in ("authority.crt", "member.crt", "member.key")
    ]
    for name in ("cluster.secret", "redis.password", "admin.token"):
        (folder / name).write_text(new_secret())
        (folder / name).chmod(0o440)
    return folder


@contextmanager
def started(names: Names, example) -> Iterator[dict[str, str]]:
    """Start each member with the example's command, substituting paths and addresses. Yield the addresses."""
    text, members = example()
    folder = names.folder
    running = []
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    addresses = {name: f"127.8.0.{id}" for id, name in enumerate(members, 1)}
    names.set(addresses)
    secrets = make_secrets(folder / "secrets")
    try:
        for name, (command, environment) in members.items():
            own = folder / name
            own.mkdir()
            settings = text.replace("0.0.0.0", addresses[name]).replace('"/data"', f'"{own}/data"')
            (own / "settings").mkdir()
            (own / "settings" / "cluster.toml").write_text(settings.replace(f"{MOUNTED}/secrets", str(secrets)))
            line = [part.replace(MOUNTED, str(own)) for part in command]
            running.append(Process(line, env=os.environ | {"PATH": path} | environment, log=own / "log"))
        yield addresses
    finally:
        for one in running:
            one.terminate()
        ended = [one.wait(HANG_S) for one in running]
    assert ended == [0, 0, 0], said(folder, members)


def said(folder: Path, members: Iterable[str]) -> str:
    """Return the members' logs."""
    return "\n".join((folder / name / "log").read_text() for name in members)


def check(names: Names, example, scheme: str) -> None:
    # Skip certificate verification, as Kubernetes probes do.
    anybody = ssl._create_unverified_context()

    def answers(address: str, path: str) -> dict[str, Any] | None:
        url = f"{scheme}://{address}:7201{path}"
        with suppress(OSError):
            try:
                with urllib.request.urlopen(url, timeout=5, context=anybody) as answer:
                    return json.load(answer)
            except urllib.error.HTTPError as refusal:
                refusal.close()
        return None

    with started(names, example) as addresses:
        wait_until(lambda: all(answers(address, "/health") for address in addresses.values()), "all are healthy")

        def have_one_leader() -> bool:
            leaders = {(answers(address, "/status") or {}).get("leader") for address in addresses.values()}
            return len(leaders) == 1 and None not in leaders

        wait_until(have_one_leader)


@pytest.mark.long
@pytest.mark.uninstrumented  # the pod's command runs in a shell
@own_names
def test_kubernetes_pods_form_a_cluster(names: Names) -> None:
    check(names, pods, "https")


@pytest.mark.long
@own_names
def test_compose_services_form_a_cluster(names: Names) -> None:
    check(names, services, "http")
