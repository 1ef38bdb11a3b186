"""Follows "Going to production" on three machines and an operator's computer."""

import re

import pytest
from tests.harness.machines import machines
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S

from .documents import ROOT, commands, parsed

pytestmark = pytest.mark.uninstrumented

DOCUMENT = "docs/production.md"
MAX_WORDS = 850
PRINT_CERTIFICATE = 'import ssl, sys; print(ssl.get_server_certificate((sys.argv[1], 7131)), end="")'


def test_checklist_stays_short():
    assert len((ROOT / DOCUMENT).read_text(encoding="utf-8").split()) <= MAX_WORDS


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("kind", ["address", "name"])
def test_checklist_leads_to_a_running_service_a_backup_and_a_renewal(tmp_path, kind):
    pytest.importorskip("cryptography")
    pytest.importorskip("gunicorn")
    installed("curl")
    with machines(4, tmp_path) as (*servers, computer):
        hosts = [getattr(server, kind) for server in servers]
        init, copy, install, start, _, check, back_up, renew = (
            re.sub(r"10\.0\.0\.(\d)", lambda found: hosts[int(found[1]) - 1], "\n".join(commands([block])))
            for block in parsed(DOCUMENT)
        )
        # `test_procedures.py` starts the members with the systemd unit instead.
        members = computer.home / "tenure-cluster/members"

        def copy_the_files():
            copied = computer.run(f'scp() {{ echo "$@"; }}\n{copy}')
            assert copied.splitlines() == [f"-r tenure-cluster/members {host}:" for host in hosts]
            for server in servers:
                server.receive(members)
                server.run(install.replace("-o app", "-o root"))

        computer.run(init)
        with (members / "cluster.toml").open("a") as settings:  # for slow test machines; the last table is [config]
            settings.write(f"election_timeout_s = 3\ncall_timeout_s = {HANG_S}\n")
        copy_the_files()
        for server in servers:
            server.start(start.replace("TENURE_MEMBER_ID=1", f"TENURE_MEMBER_ID={server.id}") + "\nwait")
        assert '{"healthy": true}' in computer.run(check)
        assert [computer.run(f"curl --silent --fail http://{host}:8000/") for host in hosts] == ["1", "2", "3"]
        assert computer.run(f"{check}\n{back_up}").endswith("\nvisits\n")
        computer.run(renew)
        copy_the_files()
        renewed = (members / "member.crt").read_text()
        for host, server in zip(hosts, servers, strict=True):
            assert computer.run(f"python -c '{PRINT_CERTIFICATE}' {host}") == renewed
            assert not re.search("resolves to|may reject|Traceback", (server.root / "log").read_text())
