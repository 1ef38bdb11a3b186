"""Members and `tenure serve --check` warn about a certificate before clients reject it."""

import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from tests.harness.ports import consecutive_free_ports, free_port
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

import tenure
from tenure.cli.app import app
from tenure.engine._network import certificates, credentials

from .processes import Served
from .processes import tenure as tenure_process

pytest.importorskip("cryptography")

SETTINGS = Path("tenure-cluster/members/cluster.toml")


@pytest.fixture
def init(tmp_path, monkeypatch):
    """Return a function that creates a cluster in the working directory, and returns its first admin address."""
    monkeypatch.chdir(tmp_path)

    def create(*arguments):
        first = consecutive_free_ports(21)[0]
        assert CliRunner().invoke(app, ["init", "shop", f"127.0.0.1:{first}", *arguments]).exit_code == 0
        return f"127.0.0.1:{first + 20}"

    return create


def test_member_logs_the_expiry_once_a_day(init, monkeypatch, caplog):
    def logged():
        return [record.getMessage() for record in caplog.records if getattr(record, "notice", "") == "certificate"]

    def move_to_day(day):
        """Move the clock, and wait for three polls, of which at least two see the new date."""
        polls = []
        clock = SimpleNamespace(time=lambda: polls.append(day) or time.time() + day * certificates.DAY_S)
        monkeypatch.setattr(certificates, "time", clock)
        wait_until(lambda: len(polls) >= 3)

    init("--days", "32")
    monkeypatch.setattr(credentials, "POLL_INTERVAL_S", 0.01)
    with tenure.open(SETTINGS, config=STABLE):
        for day, count in ((0, 0), (2, 1), (3, 2), (33, 3), (34, 3)):
            move_to_day(day)
            assert len(logged()) == count
    for message, text in zip(logged(), ("expires in 29 days", "expires in 28 days", "expired on"), strict=True):
        assert f"member.crt {text}" in message
        assert "`tenure certificate`" in message


def test_check_reports_the_expiry_once_for_all_members(init):
    init("127.0.0.1", "127.0.0.1", "--days", "5")
    checked = tenure_process("serve", "--check", str(SETTINGS))
    assert (checked.returncode, checked.stdout.count("the settings are valid")) == (0, 3)
    (warning,) = checked.stderr.splitlines()
    assert "member.crt expires in 4 days" in warning
    assert "`tenure certificate`" in warning


def test_joining_member_warns_if_the_certificate_lacks_its_host(init, tmp_path):
    admin, log = init(), tmp_path / "log"
    own = ("--id", "2", "--directory", "two", "--peer", f"127.0.0.2:{free_port()}", "--learner")
    with tenure.open(SETTINGS, config=STABLE):
        Served(str(SETTINGS), "--join", admin, *own, "--admin", f"127.0.0.2:{free_port()}", log=log).clean_up()
    assert "member 2: clients of 127.0.0.2 may reject" in log.read_text()


def test_embedded_member_warns_at_its_first_start_if_the_certificate_lacks_its_host(init, caplog):
    init()
    SETTINGS.write_text(SETTINGS.read_text().replace("127.0.0.1", "127.0.0.2"))
    for _ in range(2):
        tenure.open(SETTINGS, config=STABLE).close()
        assert caplog.text.count("member 1: clients of 127.0.0.2 may reject") == 1
