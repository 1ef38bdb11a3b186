"""The exception hierarchy: stable codes, `retryable` flags, and pickling."""

import inspect
import pickle

import pytest

from tenure import errors
from tenure.errors import TenureError

ALL = [kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, TenureError)]
SAMPLES = {"path": "/data/0001.wal", "cause": "disk_full", "limit": "uncommitted_bytes", "reason": "cluster_id"}

# Error codes are part of the protocol, so these rows may change only in a major version.
STABLE = {
    "error": False,
    "refused": False,
    "not_leader": True,
    "overloaded": True,
    "spans_groups": False,
    "store_full": True,
    "proposal_refused": True,
    "invalid_argument": False,
    "too_large": False,
    "credentials": False,
    "tls_unavailable": False,
    "command_failed": False,
    "command_unavailable": True,
    "change_in_progress": True,
    "would_lose_quorum": False,
    "unknown_member": False,
    "already_member": False,
    "not_a_learner": False,
    "other_group": False,
    "learner_behind": True,
    "timeout": True,
    "lock_lost": False,
    "lock_not_held": False,
    "outcome_unknown": False,
    "conflict": True,
    "compacted": False,
    "closed": False,
    "forked_process": False,
    "member_failed": False,
    "state_diverged": False,
    "begun_anew": False,
    "unauthorized": False,
    "address_unavailable": True,
    "storage": False,
    "corrupt_log": False,
    "directory_locked": True,
    "foreign_cluster": False,
    "newer_format": False,
    "older_format": False,
    "disk_full": False,
    "protocol": False,
}


def sample(kind):
    """An error with every keyword of its constructor filled in."""
    keywords = [
        parameter.name
        for parameter in inspect.signature(kind).parameters.values()
        if parameter.kind is inspect.Parameter.KEYWORD_ONLY
    ]
    return kind("what happened", **{name: SAMPLES.get(name, 7) for name in keywords}), keywords


def test_error_codes_and_retryable_flags_are_stable():
    assert {kind.code: kind.retryable for kind in ALL} == STABLE
    assert len(ALL) == len(STABLE) + 1, "only `LockHeld` shares a code: programs know a held lock as a timeout"


@pytest.mark.parametrize("kind", ALL, ids=lambda kind: kind.__name__)
def test_error_attributes_survive_pickling(kind):
    error, keywords = sample(kind)
    copy = pickle.loads(pickle.dumps(error))
    assert type(copy) is kind
    assert str(copy) == "what happened"
    assert copy.details == error.details
    assert all(getattr(copy, name) == SAMPLES.get(name, 7) for name in keywords)


def test_an_unknown_outcome_is_never_caught_as_a_timeout_or_a_refusal():
    assert not issubclass(errors.OutcomeUnknown, TimeoutError | errors.Refused)


def test_errors_subclass_the_matching_builtin_exceptions():
    assert issubclass(errors.Timeout, TimeoutError)
    assert issubclass(errors.InvalidArgument, ValueError)


def test_error_without_arguments_has_a_default_message():
    assert str(errors.NotLeader()) == "not leader"
