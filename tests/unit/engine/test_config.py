"""Tests for `Config` defaults and validation."""

import dataclasses
import re
from fractions import Fraction

import pytest

from tenure._host.python.host_core import HostCore
from tenure.config import Config, UnsafeConfigWarning, check_listen_address
from tenure.errors import InvalidArgument


def test_defaults_match_the_documented_values():
    config = Config()
    assert config.options() == {
        "election_ticks": 100,
        "heartbeat_ticks": 10,
        "promise_ns": 990_000_000,
        "grants_wanted_ns": 0,
        "rate_numerator": 1,
        "rate_denominator": 8,
        "max_message_bytes": 1 << 20,
        "max_inflight_messages": 256,
        "max_inflight_bytes": 64 << 20,
        "max_uncommitted_bytes": 64 << 20,
        "max_pending_reads": 65_536,
        "tick_ns": 10_000_000,
        "stall_limit_ns": 1_000_000_000,
        "shutdown_limit_ns": 2_000_000_000,
        "busy_poll_ns": 0,
        "upgrade_trial_ns": 86_400 * 10**9,
        "segment_bytes": 64 << 20,
        "tells_address": True,
        "snapshot_every": 10_000,
        "snapshot_hold_bytes": 256 << 20,
        "fsync": True,
        "max_unit_bytes": 32 << 20,
        "max_frame_bytes": 40 << 20,
        "max_queued_bytes": 64 << 20,
        "eviction_policy": 0,
        "evictable_databases": 0,
    }
    assert config.lease_ns == 770_000_000


def test_promise_duration_is_derived_from_the_election_timeout():
    assert Config(election_timeout_s=2.0).promise_ns == 1_990_000_000
    assert Config(election_timeout_s=0.5, heartbeat_s=0.05, promise_s=0.3).promise_ns == 300_000_000
    assert Config(election_timeout_s=30.0).promise_ns == 10_000_000_000, "nobody promises for longer than 10 s"


def test_read_index_mode_disables_promises_and_leases():
    config = Config(reads="read_index")
    assert config.promise_ns == 0
    assert config.lease_ns == 0
    assert config.options()["promise_ns"] == 0


def test_tighter_clock_rate_bound_gives_a_longer_lease():
    assert Config(clock_rate_bound=Fraction(0)).lease_ns == 990_000_000
    assert Config(clock_rate_bound=Fraction(1, 100)).lease_ns == 990_000_000 * 99 // 101


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("tick_s", 0),
        ("tick_s", 0.0001),
        ("tick_s", 2.0),
        ("tick_s", float("nan")),
        ("tick_s", float("inf")),
        ("tick_s", "10ms"),
        ("tick_s", True),
        ("tick_s", None),
        ("heartbeat_s", 0.105),
        ("heartbeat_s", 0.001),
        ("election_timeout_s", 0.1),
        ("election_timeout_s", -1.0),
        ("promise_s", 1.0),
        ("promise_s", 0.0),
        ("clock_rate_bound", 0.125),
        ("clock_rate_bound", Fraction(1)),
        ("clock_rate_bound", Fraction(-1, 8)),
        ("clock_rate_bound", Fraction(1, 1001)),
        ("reads", "follower"),
        ("fsync", True),
        ("insecure", 1),
        ("max_message_bytes", 0),
        ("max_pending_reads", 1.5),
        ("max_inflight_messages", True),
        ("max_frame_bytes", 1 << 20),
        ("max_queued_bytes", 1 << 20),
        ("max_uncommitted_bytes", 1000),
        ("segment_bytes", 4096),
        ("call_timeout_s", 0.0),
        ("shutdown_timeout_s", -2),
        ("stall_limit_s", 0),
        ("busy_poll_s", 0.01),
        ("stall_limit_s", 1e10),
        ("shutdown_timeout_s", 1e300),
        ("election_timeout_s", 1e8),
        ("max_pending_reads", 1 << 31),
        ("max_inflight_messages", 1 << 40),
        ("max_frame_bytes", 1 << 32),
        ("max_uncommitted_bytes", 1 << 70),
        ("snapshot_every", 1 << 70),
    ],
)
def test_error_names_the_invalid_field(field, value):
    with pytest.raises(InvalidArgument, match=rf"^{re.escape(field)}: ") as refusal:
        Config(**{field: value})
    assert refusal.value.details["field"] == field


def test_compiled_host_accepts_the_maximum_values(tmp_path):
    config = Config(
        tick_s=1.0, heartbeat_s=1.0, election_timeout_s=5e8, stall_limit_s=1e9, shutdown_timeout_s=1e9,
        max_inflight_messages=(1 << 31) - 1, max_pending_reads=(1 << 31) - 1, max_uncommitted_bytes=1 << 62,
        max_inflight_bytes=1 << 62, max_queued_bytes=1 << 62, max_frame_bytes=(1 << 32) - 1, snapshot_every=1 << 62,
        max_snapshot_hold_bytes=1 << 62,
    )  # fmt: skip
    core = HostCore(
        None, directory=str(tmp_path), cluster_id=bytes(16), member_id=1, addresses={1: (b"127.0.0.1", 0)}, voters=(1,),
        learners=(), options=config.options(),
    )  # fmt: skip
    core.close(True)


def test_max_frame_bytes_must_fit_in_max_queued_bytes():
    for queued, frame in ((16 << 20, 16 << 20), (39 << 20, 39 << 20), (40 << 20, 40 << 20), (64 << 20, 40 << 20)):
        config = Config(max_queued_bytes=queued)
        assert config.max_frame_bytes == frame
        assert config.options()["max_unit_bytes"] < frame, "no value is accepted that could not be sent"
    with pytest.raises(InvalidArgument, match="must be at least max_frame_bytes"):
        Config(max_queued_bytes=(16 << 20) - 1)
    with pytest.raises(InvalidArgument, match="must be at least max_frame_bytes"):
        Config(max_queued_bytes=20 << 20, max_frame_bytes=30 << 20)


def test_a_promise_over_ten_seconds_is_refused():
    with pytest.raises(InvalidArgument, match="must be at most 10 s"):
        Config(election_timeout_s=20.0, promise_s=11.0)


def test_config_is_immutable():
    with pytest.raises(dataclasses.FrozenInstanceError):
        Config().tick_s = 1.0


def test_fsync_never_warns_at_the_call_site():
    with pytest.warns(UnsafeConfigWarning, match="power cut") as caught:
        config = Config(fsync="never")
    assert config.options()["fsync"] is False
    assert caught[0].filename == __file__


@pytest.mark.parametrize("address", ["127.0.0.1", "127.8.9.1", "::1"])
def test_loopback_needs_no_insecure_setting(address):
    check_listen_address(address, insecure=False, lacking=["a secret"])


@pytest.mark.parametrize("address", ["0.0.0.0", "::", "192.0.2.7", "fe80::1"])
def test_non_loopback_address_needs_credentials_or_insecure(address):
    with pytest.raises(InvalidArgument, match=r"^insecure: .*a secret and a key"):
        check_listen_address(address, insecure=False, lacking=["a secret", "a key"])
    check_listen_address(address, insecure=True, lacking=["a secret"])
    check_listen_address(address, insecure=False, lacking=[])


def test_listen_address_must_be_numeric():
    with pytest.raises(InvalidArgument, match="not a numeric IP address"):
        check_listen_address("localhost", insecure=True, lacking=[])


def test_secret_file_accepts_a_path_object(tmp_path):
    assert Config(secret_file=tmp_path / "secret") == Config(secret_file=str(tmp_path / "secret"))


@pytest.mark.parametrize(
    ("field", "value"),
    [("eviction_policy", "lru"), *(("evictable_databases", one) for one in (1, "1", [16], [-1], [True], None))],
)
def test_invalid_eviction_setting_is_rejected(field, value):
    with pytest.raises(InvalidArgument, match=f"^{field}: "):
        Config(**{field: value})


def test_evictable_databases_may_be_given_in_any_order():
    assert Config(evictable_databases=[3, 1, 3]) == Config(evictable_databases=(1, 3))
