"""Tests the mapping from the core's result codes to exceptions."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from tenure import errors
from tenure.engine._runtime.outcome import Call, Code, Outcomes, failure_name, is_transient, opening_error, timed_out

ROOT = Path(__file__).parents[3]
ADDRESSES = {1: "127.0.0.1:7001", 2: "127.0.0.1:7002"}


@pytest.fixture
def outcomes():
    return Outcomes(ADDRESSES, 1000, lambda: "disk_full")


def test_not_leader_error_includes_leader_id_and_address(outcomes):
    error = outcomes.error(Call.WRITE, Code.NOT_LEADER, 2)
    assert type(error) is errors.NotLeader
    assert (error.leader, error.address) == (2, "127.0.0.1:7002")
    assert error.retryable


def test_request_that_lacks_memory_on_a_running_member_can_be_retried():
    error = Outcomes(ADDRESSES, 1000, lambda: None).error(Call.WRITE, Code.MEMORY)
    assert isinstance(error, errors.Overloaded)
    assert (error.code, error.limit, error.retryable) == ("overloaded", "memory", True)


def test_divergence_error_includes_both_hashes():
    gauges = {"diverged_index": 7, "diverged_hash": 0xAB, "leader_hash": 0xCD}
    failed = Outcomes(ADDRESSES, 1000, lambda: failure_name(Code.DIVERGED), lambda: gauges)
    for code in (Code.FAILED, Code.DIVERGED):
        error = failed.error(Call.WRITE, code)
        assert type(error) is errors.StateDiverged
        assert (error.index, error.own_hash, error.leader_hash, error.cause) == (7, 0xAB, 0xCD, "state_diverged")
        assert "index 7" in str(error)


def test_divergence_error_from_local_exception_has_no_hashes():
    failed = Outcomes(ADDRESSES, 1000, lambda: failure_name(Code.DIVERGED), lambda: {"diverged_index": 7})
    error = failed.error(Call.WRITE, Code.FAILED)
    assert type(error) is errors.StateDiverged
    assert (error.index, error.own_hash) == (7, None)
    assert "index 7" in str(error)


def test_state_machine_failure_reports_the_index_and_suggests_a_restart():
    failed = Outcomes(ADDRESSES, 1000, lambda: failure_name(Code.RAISED), lambda: {"raised_index": 7})
    for code in (Code.FAILED, Code.RAISED):
        error = failed.error(Call.WRITE, code)
        assert error.cause == "state_machine"
        assert "index 7" in str(error)
        assert "restart this member" in str(error)


def test_without_a_leader_the_error_has_no_leader_hint(outcomes):
    error = outcomes.error(Call.READ, Code.NO_LEADER, 0)
    assert type(error) is errors.NotLeader
    assert (error.leader, error.address) == (None, None)


def test_not_leader_address_is_none_if_unknown(outcomes):
    assert outcomes.error(Call.WRITE, Code.NOT_LEADER, 9).address is None


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (Code.MEMORY, errors.MemberFailed),
        (Code.INVARIANT, errors.MemberFailed),
        (Code.OVERLOADED, errors.Overloaded),
        (Code.TRANSFER, errors.ProposalRefused),
        (Code.TOO_LARGE, errors.TooLarge),
        (Code.REMOVED, errors.NotLeader),
        (Code.BAD_TARGET, errors.InvalidArgument),
        (Code.STEPPED_DOWN, errors.NotLeader),
        (Code.CHANGE_PENDING, errors.ProposalRefused),
        (Code.NOT_JOINT, errors.ProposalRefused),
        (Code.NO_VOTERS, errors.InvalidArgument),
        (Code.BAD_CHANGE, errors.InvalidArgument),
        (Code.UNKNOWN, errors.OutcomeUnknown),
        (Code.CLOSED, errors.Closed),
        (Code.FAILED, errors.MemberFailed),
        (Code.LOST, errors.NotLeader),
        (Code.STORAGE_IO, errors.MemberFailed),
        (Code.REFUSED, errors.Refused),
        (Code.SKIPPED, errors.CommandFailed),
        (Code.RAISED, errors.MemberFailed),
        (Code.STATE_MACHINE_RESTORE, errors.MemberFailed),
        (9999, errors.OutcomeUnknown),
    ],
)
def test_write_result_code_maps_to_the_right_exception(outcomes, code, kind):
    assert type(outcomes.error(Call.WRITE, code, 1, size_bytes=2000)) is kind


@pytest.mark.parametrize("code", [*Code, 9999])
@pytest.mark.parametrize("call", [Call.READ, Call.CONTROL])
def test_only_writes_can_have_an_unknown_outcome(outcomes, call, code):
    assert isinstance(outcomes.error(call, code, 1), errors.Refused)


def test_too_large_error_includes_size_and_limit(outcomes):
    error = outcomes.error(Call.WRITE, Code.TOO_LARGE, size_bytes=2000)
    assert (error.size_bytes, error.limit_bytes) == (2000, 1000)


def test_member_failed_error_includes_the_cause(outcomes):
    assert outcomes.error(Call.READ, Code.FAILED).cause == "disk_full"
    assert outcomes.error(Call.READ, Code.STORAGE_FULL).cause == "disk_full"


def test_overloaded_error_says_which_limit_was_hit(outcomes):
    assert outcomes.error(Call.WRITE, Code.OVERLOADED).limit == "uncommitted_bytes"
    assert outcomes.error(Call.READ, Code.OVERLOADED).limit == "pending_reads"


def test_timeout_raises_outcome_unknown_for_writes_and_timeout_for_reads():
    assert type(timed_out(Call.WRITE)) is errors.OutcomeUnknown
    assert type(timed_out(Call.READ)) is errors.Timeout
    assert type(timed_out(Call.CONTROL)) is errors.Timeout


def test_reads_retry_while_there_is_no_leader_but_not_on_overload():
    assert all(is_transient(code) for code in (Code.NO_LEADER, Code.NOT_LEADER, Code.STEPPED_DOWN, Code.TRANSFER))
    assert not any(is_transient(code) for code in (Code.OVERLOADED, Code.FAILED, Code.CLOSED, Code.MEMORY))


def test_closed_is_not_reported_as_a_failure():
    assert failure_name(0) is None
    assert failure_name(Code.CLOSED) is None
    assert failure_name(Code.STORAGE_IO) == "storage"
    assert failure_name(77) == "code_77"


def opened(kind, errno=0, path=""):
    return opening_error(SimpleNamespace(kind=kind, errno=errno, path=path))


def test_address_in_use_maps_to_address_unavailable():
    error = opened("network", errno=98, path="127.0.0.1:7001")
    assert type(error) is errors.AddressUnavailable
    assert (error.address, error.errno) == ("127.0.0.1:7001", 98)


def test_invalid_raft_config_maps_to_invalid_argument():
    assert type(opened("raft")) is errors.InvalidArgument


def test_reused_state_machine_maps_to_invalid_argument():
    error = opened("machine")
    assert type(error) is errors.InvalidArgument
    assert error.details["field"] == "state_machine"


@pytest.mark.parametrize(
    ("file", "prefix"),
    [("_raft/types.pxd", "ERR_"), ("_host/state/member_state.pxd", "OUTCOME_"), ("_storage/error.pxd", "STORAGE_")],
)
def test_python_result_codes_match_the_compiled_core(file, prefix):
    """`Code` must list all of them, except OK and purely internal codes."""
    source = (ROOT / "cython/tenure" / file).read_text()
    found = {name: int(number) for name, number in re.findall(rf"^    ({prefix}\w+) = (\d+)", source, re.MULTILINE)}
    assert len(found) > 3
    for name, number in found.items():
        if number == 0 or name in ("ERR_COMPACTED", "ERR_UNAVAILABLE", "ERR_UNKNOWN_PEER", "ERR_OTHER_GROUP"):
            continue
        assert Code[name if prefix == "STORAGE_" else name.removeprefix(prefix)] == number
