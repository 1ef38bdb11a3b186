"""Leases are off by default on hypervisors that stop clocks. `faults/test_platforms.py` uses several machines."""

import logging
import uuid
from dataclasses import replace

import pytest
from click.testing import CliRunner
from tests.harness.platforms import AZURE, KVM, Platform
from tests.harness.ports import free_port
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._store.machine import KeyValueMachine
from tenure.admin.client import ask_status
from tenure.admin.embedded import invitation_from
from tenure.cli.app import app
from tenure.cli.join import parse_invitation
from tenure.engine import NativeEngine
from tenure.engine._directory.members_file import Roster
from tenure.engine._membership.placement import Placement
from tenure.engine._runtime import default_reads
from tenure.engine.native import known_hosts

# To tenure, this is a host name that could be another machine's. It resolves to 127.0.0.1 without a name server.
NAME = "127.1"


@pytest.fixture
def run_on(tmp_path, monkeypatch):
    """Return a function that makes this process see a platform."""
    return lambda platform: monkeypatch.setattr(default_reads, "SYSFS", platform.write_sysfs(tmp_path / "sys"))


def open_member(tmp_path, host=NAME, *, config=STABLE, **arguments):
    return tenure.open(
        tmp_path / "data", cluster="test", members={1: f"{host}:{free_port()}"}, config=config, **arguments
    )


def has_leases(store):
    store.set("key", b"value")
    assert store.get("key") == b"value"
    if store.engine.lease_duration_ns:
        return bool(wait_until(store.engine.try_lease_read))
    assert store.engine.try_lease_read() is None
    return False


def warnings_about_reads(caplog):
    return [
        record.message for record in caplog.records if record.levelno >= logging.WARNING and "reads" in record.message
    ]


@pytest.mark.parametrize(
    ("platform", "name"),
    [
        (AZURE, "Azure or Hyper-V"),
        (Platform(clock_sources="hyperv_clocksource_tsc_page acpi_pm "), "Azure or Hyper-V"),
        (Platform("VMware, Inc.", "Some product"), "VMware"),
        (Platform("Some vendor", "VMware Virtual Platform"), "VMware"),
    ],
    ids=["azure", "hyper-v without dmi", "vmware by vendor", "vmware by product"],
)
def test_leases_are_off_and_the_log_says_why_where_clocks_stop(tmp_path, run_on, caplog, platform, name):
    run_on(platform)
    with open_member(tmp_path) as store:
        assert not has_leases(store)
        assert store.engine.config == STABLE
    (warning,) = warnings_about_reads(caplog)
    assert warning.startswith(f'member 1: `reads` defaults to "read_index", because this machine runs on {name},')


@pytest.mark.parametrize(
    "platform",
    [
        KVM,
        Platform("Amazon EC2", "m7i.large"),
        Platform("Google", "Google Compute Engine"),
        Platform("Microsoft Corporation", "Surface Laptop 5"),
        Platform("Some vendor", "Virtual Machine"),
        Platform(clock_sources=None),
    ],
    ids=["kvm", "ec2", "google", "microsoft laptop", "other virtual machine", "no sysfs"],
)
def test_other_platforms_keep_leases(tmp_path, run_on, caplog, platform):
    run_on(platform)
    with open_member(tmp_path) as store:
        assert has_leases(store)
    assert warnings_about_reads(caplog) == []


def test_leases_are_off_if_the_platform_cannot_be_read(tmp_path, run_on, caplog):
    run_on(Platform())
    (default_reads.SYSFS / default_reads.VENDOR_FILE).mkdir(parents=True)  # even root cannot read a directory
    with open_member(tmp_path) as store:
        assert not has_leases(store)
    assert "cannot tell" in warnings_about_reads(caplog)[0]


@pytest.mark.parametrize("reads", ["lease", "everywhere", "read_index"])
def test_explicit_setting_wins_without_a_warning(tmp_path, run_on, caplog, reads):
    run_on(AZURE)
    with open_member(tmp_path, config=replace(STABLE, reads=reads)) as store:
        assert has_leases(store) == (reads != "read_index")
    assert warnings_about_reads(caplog) == []


@pytest.mark.parametrize("chosen_in", [None, "file", "argument", "variable"])
def test_lease_can_be_chosen_in_every_way_together_with_a_settings_file(tmp_path, run_on, monkeypatch, chosen_in):
    run_on(AZURE)
    file = tmp_path / "cluster.toml"
    file.write_text(
        f'cluster = "test"\ndirectory = "data"\n[members.1]\npeer = "{NAME}:{free_port()}"\n[config]\n'
        + ('reads = "lease"\n' if chosen_in == "file" else "")
    )
    if chosen_in == "variable":
        monkeypatch.setenv("TENURE_READS", "lease")
    with tenure.open(file, config=replace(STABLE, reads="lease") if chosen_in == "argument" else STABLE) as store:
        assert has_leases(store) == (chosen_in is not None)


@pytest.mark.parametrize("host", [None, "127.0.0.1", "localhost"])
def test_group_on_loopback_keeps_leases(tmp_path, run_on, host):
    run_on(AZURE)
    with tenure.open(tmp_path / "data", config=STABLE) if host is None else open_member(tmp_path, host) as store:
        assert has_leases(store)


def test_member_known_only_from_the_directory_turns_leases_off(tmp_path, run_on):
    run_on(AZURE)
    with open_member(tmp_path, "127.0.0.1", config=FAILOVER) as store:
        store.engine.add_learner(2, f"{NAME}:{free_port()}")
    with open_member(tmp_path, "127.0.0.1", config=FAILOVER) as store:
        assert not has_leases(store)
        store.engine.remove(2)
    with open_member(tmp_path, "127.0.0.1", config=FAILOVER) as store:
        assert has_leases(store)


@pytest.mark.parametrize(
    ("listen", "own", "is_local"),
    [("::1", "::1", True), ("0.0.0.0", "127.0.0.1", False), ("::", "::1", False), ("127.0.0.1", "192.0.2.1", False)],
)
def test_wildcard_listener_or_proxy_in_front_of_the_member_turns_leases_off(run_on, listen, own, is_local):
    run_on(AZURE)
    placement = Placement(1, {1: (own, 7101)}, [1], (), (listen, 7101))
    hosts = known_hosts(placement, Roster.beginning(uuid.UUID(int=1), {1: "[::1]:7101"}))
    assert (default_reads.why_no_leases(STABLE, hosts) is None) == is_local


def test_default_applies_to_every_group_of_a_host(tmp_path, run_on):
    run_on(AZURE)
    given = {"cluster_id": "test", "member_id": 1, "members": {1: f"{NAME}:{free_port()}"}, "config": STABLE}
    with NativeEngine(KeyValueMachine(), directory=tmp_path / "data", groups=2, **given) as engine:
        for group in engine.groups:
            group.wait_for_leader()
            group.linearizable_read()
            assert (group.lease_duration_ns, group.try_lease_read()) == (0, None)


@pytest.mark.parametrize("reads", [None, "lease", "everywhere", "read_index"])
def test_invitation_passes_on_a_chosen_setting_but_not_this_machines_default(tmp_path, run_on, reads):
    run_on(AZURE)
    with open_member(tmp_path, config=replace(STABLE, reads=reads)) as store:
        invitation = invitation_from(store.engine) | {"membership": {"members": []}}
    assert parse_invitation(invitation).config["reads"] == reads
    assert invitation["config"]["reads"] == (reads or "lease")  # release c1dcb18f rejects None


@pytest.mark.parametrize(("platform", "is_explained"), [(AZURE, True), (KVM, False)], ids=["azure", "kvm"])
def test_status_explains_why_leases_are_off(tmp_path, run_on, platform, is_explained):
    run_on(platform)
    admin = f"127.0.0.1:{free_port()}"
    with open_member(tmp_path, admin=admin):
        report = ask_status(admin, timeout=HANG_S)
        result = CliRunner().invoke(app, ["status", "--timeout", "60", admin])
    assert (result.exit_code, report["notices"]) == (0, []), result.output  # it is not a problem to alert on
    assert ("no_lease_reason" in report) == is_explained
    assert (
        '\n1: `reads` defaults to "read_index", because this machine runs on Azure' in result.output
    ) == is_explained
