"""A service on three machines: `tenure init`, a first start, a renewal under load, and a machine's replacement."""

import json

import pytest
from tests.harness.machines import machines
from tests.harness.served_cluster import toml
from tests.harness.skips import installed
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until

pytestmark = pytest.mark.uninstrumented

MEMBERS = "tenure-cluster/members"
SETTINGS = f"{MEMBERS}/cluster.toml"
# `load HOST...` writes through the service and redis-py, on new connections, until the file `stop` exists.
# `is_current HOST...` prints whether the admin and Redis ports present the operator's copy of the certificate.
CLIENT = f"""
import itertools, socket, ssl, sys, urllib.request
from pathlib import Path

import redis

folder, (task, *hosts) = Path("{MEMBERS}"), sys.argv[1:]
authority, password = folder / "authority.crt", (folder / "redis.password").read_text().strip()
context = ssl.create_default_context(cafile=authority)
context.verify_flags |= ssl.VERIFY_X509_STRICT
socket.setdefaulttimeout({HANG_S})


def certificate_at(host, port):
    with context.wrap_socket(socket.create_connection((host, port)), server_hostname=host) as connection:
        return connection.getpeercert(binary_form=True)


if task == "is_current":
    presented = set(itertools.starmap(certificate_at, itertools.product(hosts, (7121, 7131))))
    print(presented == {{ssl.PEM_cert_to_DER_cert((folder / "member.crt").read_text())}})
else:
    options = dict(ssl_ca_certs=str(authority), ssl_check_hostname=True, socket_timeout={HANG_S})
    writes, is_last_round = 0, False
    while not is_last_round:
        is_last_round = Path("stop").exists()
        for host in hosts:
            urllib.request.urlopen(f"http://{{host}}:8000/").read()
            urllib.request.urlopen(f"https://{{host}}:7131/status", context=context).read()
            with redis.from_url(f"rediss://:{{password}}@{{host}}:7121", **options) as client:
                client.incr("visits")
            writes += 2
        Path("writes").write_text(str(writes))
"""


class Operator:
    """Manages the cluster from a machine that runs no member."""

    def __init__(self, machine):
        self.machine, self.services = machine, {}
        (machine.home / "client.py").write_text(CLIENT)

    def tenure(self, arguments):
        return self.machine.run(f"TENURE_URL={SETTINGS} tenure {arguments}")

    def voters(self):
        return json.loads(self.tenure("members list --json --timeout 60"))["voters"]

    def curl(self, url):
        return self.machine.run(f"curl --silent --show-error --cacert {MEMBERS}/authority.crt {url}")

    def is_certificate_current(self, servers):
        return self.machine.run(f"python client.py is_current {addresses(servers)}") == "True\n"

    def install(self, server):
        server.receive(self.machine.home / MEMBERS)
        server.run("install -D -m 600 -t /etc/tenure members/* && rm -r members")

    def start(self, server):
        variables = f"TENURE_URL=/etc/tenure/cluster.toml TENURE_MEMBER_ID={server.id}"
        options = f"--workers 2 --timeout {HANG_S:.0f} --bind {server.address}:8000"
        self.services[server] = server.start(f"{variables} exec gunicorn {options} service:app")

    def restart(self, server):
        self.services[server].stop()
        wait_until(lambda: not server.pids(), "the keeper exits")
        self.start(server)


def addresses(servers):
    return " ".join(server.address for server in servers)


def check_refusal_without_credentials(machine):
    ports = {"peer": 7111, "redis": 7121, "admin": 7131}
    lines = toml({name: f"{machine.address}:{port}" for name, port in ports.items()} | {"directory": "bare"})
    (machine.home / "bare.toml").write_text("\n".join(['cluster = "shop"', "[members.1]", *lines]))
    for command, code in [("tenure serve --check", 2), ("tenure serve", 2), ("python service.py", 1)]:
        refusal = machine.run(f"TENURE_URL=bare.toml {command}", code=code)
        for word in ("secret_file", "certificate_file", "redis_password_file", "admin_token_file", "tenure init"):
            assert word in refusal
    assert not (machine.home / "bare").exists()


def found_cluster(operator, servers):
    operator.machine.run(f"tenure init shop {addresses(servers)} --redis")
    with (operator.machine.home / SETTINGS).open("a") as settings:  # the last table is [config]
        settings.write("\n".join(toml(settings_of(STABLE))))
    for server in servers:
        operator.install(server)
        operator.start(server)
    operator.tenure("status --wait 60")
    assert operator.voters() == [1, 2, 3]
    for server in servers:
        assert operator.curl(f"http://{server.address}:8000/") == str(server.id)
        assert json.loads(operator.curl(f"https://{server.address}:7131/health")) == {"healthy": True}
        assert "\ntenure_certificate_expiry_timestamp_seconds" in operator.curl(
            f"https://{server.address}:7131/metrics"
        )
        assert "unauthorized" in operator.curl(f"https://{server.address}:7131/v1/members")


def renew_under_load(operator, servers):
    """Return the number of acknowledged writes."""
    home = operator.machine.home
    load = operator.machine.start(f"exec python client.py load {addresses(servers)}")
    wait_until((home / "writes").exists, "the load starts")
    operator.tenure(f"certificate {SETTINGS}")
    assert not operator.is_certificate_current(servers[:1])
    for server in servers:
        operator.install(server)
    wait_until(lambda: operator.is_certificate_current(servers), "the members reload the certificate")
    (home / "stop").touch()
    assert load.wait(HANG_S) == 0, load.describe()
    return int((home / "writes").read_text())


def replace_machine(operator, lost, spare, others):
    operator.tenure(f"transfer-leader {others[0].id} --timeout 60")  # saves waiting for an election
    lost.power_off()
    operator.tenure(f"members remove {lost.id} --timeout 60")
    file = operator.machine.home / SETTINGS
    text = file.read_text().replace(lost.address, spare.address)
    file.write_text(text.replace(f"members.{lost.id}", f"members.{spare.id}").replace(f'/{lost.id}"', f'/{spare.id}"'))
    assert "`tenure certificate`" in operator.tenure(f"serve --check {SETTINGS}")
    operator.tenure(f"certificate {SETTINGS}")
    assert "`tenure certificate`" not in operator.tenure(f"serve --check {SETTINGS}")
    operator.install(spare)
    operator.start(spare)
    operator.tenure(f"members add {spare.id} {spare.address}:7111 --timeout 60")
    for server in others:
        operator.install(server)
        operator.restart(server)
        operator.tenure("status --wait 60")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_service_keeps_every_write_through_a_renewal_and_a_replacement(tmp_path):
    pytest.importorskip("cryptography")
    pytest.importorskip("gunicorn")
    installed("curl")
    with machines(5, tmp_path) as (one, two, three, four, computer):
        operator = Operator(computer)
        check_refusal_without_credentials(computer)
        found_cluster(operator, [one, two, three])
        operator.tenure("backup first.backup --timeout 60")
        visits = 3 + renew_under_load(operator, [one, two, three])
        assert operator.tenure("get visits --timeout 60") == f"{visits}\n"
        replace_machine(operator, three, four, [one, two])
        assert operator.voters() == [1, 2, 4]
        operator.tenure("transfer-leader 4 --timeout 60")
        assert operator.is_certificate_current([one, two, four])
        counts = [int(operator.curl(f"http://{server.address}:8000/")) for server in (one, two, four)]
        assert counts == [visits + 1, visits + 2, visits + 3]
        operator.tenure("backup second.backup --timeout 60")
        operator.tenure("restore second.backup restored")
        assert operator.tenure("get visits --url restored") == f"{visits + 3}\n"
