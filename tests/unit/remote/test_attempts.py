"""Which member a call over a connection tries next, what each failure means, and which error ends the call."""

import asyncio
import contextlib
import ssl
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from tests.harness.lease_refusals import lease_refusal

from tenure._api.codec import ReplyError, locks
from tenure._api.codec_python import numbered_header
from tenure._api.retries import mark_as_impatient, mark_as_retry
from tenure._api.sessions import REPEATED_S
from tenure._remote.attempts import (
    MUST_WAIT_ERROR,
    NUMBER_TAKEN,
    AcquireAttempts,
    Attempts,
    Kind,
    PinnedAttempts,
    PollAttempts,
    wrong_group_error,
)
from tenure._remote.identities import OTHER_STORE_ERROR
from tenure._remote.member import NotSentError, silence_timeout_s
from tenure.errors import Closed, CredentialsError, InvalidArgument, OutcomeUnknown, StoreFull, Timeout, Unauthorized

WRITE = numbered_header(1, 1, 1, b"set") + b"set"


class Member(NamedTuple):
    address: tuple[str, int]
    share: str | None = None


A, B, C = MEMBERS = [Member((host, 7000)) for host in "abc"]


class Route:
    members = MEMBERS

    def __init__(self, leader=None):
        self.current, self.leader, self.calls_until_search = A, leader, 3
        self.searches, self.left, self.failures = 0, [], []

    def search_for_leader(self):
        self.searches += 1

    def leave(self, member):
        self.left.append(member)

    def note_failure(self, text):
        self.failures.append(text)


pytestmark = pytest.mark.usefixtures("clock")


def write(timeout_s=5, kind=Kind.WRITE):
    return Attempts(kind, [b"TENURE.CALL", WRITE], timeout_s)


def unsent(cause):
    error = NotSentError()
    error.__cause__ = ReplyError(cause) if isinstance(cause, str) else cause
    return error


def next_member(call, route, *, is_closed=False, is_cancelled=False, may_wait=False):
    return call.next_member(route, is_closed, is_cancelled, may_wait)


UNREACHABLE, BROKEN = unsent(ConnectionRefusedError("refused")), ConnectionResetError("reset")
UNTRUSTED, STRANGER = unsent(ssl.SSLCertVerificationError("self-signed")), unsent(OTHER_STORE_ERROR)
NO_LEADER, CLAIMED = ReplyError("CLUSTERDOWN no leader"), ReplyError(f"{MUST_WAIT_ERROR} has claimed the key")
LEASED = ReplyError(lease_refusal(250).decode())


@pytest.mark.parametrize(
    ("leader", "may_wait", "timeout_s", "member", "silence_s"),
    [
        (None, False, 5, A, silence_timeout_s(5)),
        (A, False, 5, A, silence_timeout_s(5)),
        (B, False, 5, B, 0.1),
        (B, False, 0.25, B, 0.05),
        (B, True, 5, A, silence_timeout_s(5)),
    ],
)
def test_call_goes_to_the_leader_unless_it_may_wait(leader, may_wait, timeout_s, member, silence_s):
    call = write(timeout_s)
    assert call.silence_s == silence_timeout_s(timeout_s)
    next_member(call, Route(C))
    assert (next_member(call, Route(leader), may_wait=may_wait), call.silence_s) == (member, silence_s)


def test_only_calls_that_do_not_wait_count_towards_a_search_for_the_leader():
    route, searches = Route(), []
    for may_wait in (False, True, False, False):
        next_member(write(), route, may_wait=may_wait)
        searches.append(route.searches)
    assert searches == [0, 0, 0, 1]


@pytest.mark.parametrize(("after_s", "member"), [(4.999, A), (5, None)])
def test_no_attempt_begins_at_the_deadline(clock, after_s, member):
    call = write()
    clock.advance(after_s)
    assert next_member(call, Route()) == member


@pytest.mark.parametrize(
    ("kind", "was_sent", "state", "error"),
    [
        (Kind.WRITE, False, "is_closed", Closed),
        (Kind.WRITE, True, "is_closed", OutcomeUnknown),
        (Kind.READ, True, "is_closed", Closed),
        (Kind.WRITE, False, "is_cancelled", asyncio.CancelledError),
        (Kind.GIVE_BACK, True, "is_closed", None),
        (Kind.GIVE_BACK, False, "is_cancelled", None),
    ],
)
def test_only_a_release_outlives_its_store_and_its_caller(kind, was_sent, state, error):
    call = write(kind=kind)
    if was_sent:
        call.record_lost_reply()
    with pytest.raises(error) if error else contextlib.nullcontext():
        assert next_member(call, Route(), **{state: True}) == A


@pytest.mark.parametrize(
    ("error", "delay_s", "is_unknown"),
    [
        (UNREACHABLE, 0, False),
        (UNTRUSTED, 0, False),
        (STRANGER, 0.05, False),
        (unsent("LOADING the snapshot"), 0.05, False),
        (BROKEN, 0, True),
        (TimeoutError("silent"), 0, True),
        (ReplyError("UNKNOWN the leader has changed"), 0.05, True),
        (NO_LEADER, 0.05, False),
        (ReplyError("TRYAGAIN later"), 0.05, False),
        (ReplyError("LOADING the snapshot"), 0.05, False),
    ],
    ids=lambda value: repr(getattr(value, "__cause__", None) or value),
)
def test_failure_that_another_member_may_not_have(error, delay_s, is_unknown):
    call, route = write(), Route()
    assert (call.after_failure(route, B, error), call.is_unknown, call.must_wait) == (delay_s, is_unknown, False)
    assert (route.left, route.failures) == ([B], [str(error.__cause__ or error)])


@pytest.mark.parametrize(
    ("error", "refusal", "text"),
    [
        (unsent("WRONGPASS for app"), Unauthorized, "WRONGPASS for app"),
        (unsent("WRONGGROUP this is group 2"), InvalidArgument, "addresses: b:7000: this is group 2"),
        (ReplyError("NOPERM for app"), Unauthorized, "NOPERM for app"),
        (ReplyError("NOAUTH"), Unauthorized, "NOAUTH"),
        (ReplyError("OOM"), StoreFull, "max_memory_bytes"),
        (ReplyError("ERR not a request"), InvalidArgument, "sequence number"),
        (ReplyError(lease_refusal(6000).decode()), Timeout, "nothing was written"),
    ],
    ids=lambda value: repr(getattr(value, "__cause__", None) or value),
)
@pytest.mark.parametrize("was_sent", [False, True])
def test_refusal_ends_the_call_but_proves_nothing_about_an_earlier_attempt(error, refusal, text, was_sent):
    call = write()
    if was_sent:
        call.after_failure(Route(), A, BROKEN)
    with pytest.raises(OutcomeUnknown if was_sent else refusal) as raised:
        call.after_failure(Route(), B, error)
    refused = raised.value.__cause__ if was_sent else raised.value
    assert (type(refused), text in str(refused), refused.__cause__) == (refusal, True, None if was_sent else error)
    assert (refused.details.get("reason") == NUMBER_TAKEN) is (text == "sequence number")


def test_certificate_ends_the_call_once_no_member_is_trusted():
    call, route = write(), Route()
    for member in (A, B, A):
        call.after_failure(route, member, UNTRUSTED)
    with pytest.raises(CredentialsError, match="self-signed") as raised:
        call.after_failure(route, C, UNTRUSTED)
    assert raised.value.__cause__ is UNTRUSTED.__cause__


def test_each_member_is_tried_at_once_and_then_the_pauses_grow():
    call, route = write(), Route()
    delays_s = [call.after_failure(route, A, UNREACHABLE) for _ in range(41)]
    assert delays_s == [0] * 3 + [0.05] * 36 + [0.25] * 2


@pytest.mark.parametrize("error", [NO_LEADER, CLAIMED], ids=repr)
@pytest.mark.parametrize(("left_s", "delay_s"), [(2**-11, 2**-11), (-1, 0)])
def test_pause_ends_at_the_deadline(clock, error, left_s, delay_s):
    call = write()
    clock.advance(5 - left_s)
    assert call.after_failure(Route(), A, error) == delay_s


@pytest.mark.parametrize(
    ("kind", "is_unknown", "limit_s"),
    [
        (Kind.WRITE, True, REPEATED_S),
        (Kind.TAKE, True, 2 * REPEATED_S),
        (Kind.READ, False, 2 * REPEATED_S),
        (Kind.POLL, False, 2 * REPEATED_S),
    ],
)
def test_request_whose_reply_was_lost_is_marked_once_and_resent_only_while_members_remember_it(
    clock, kind, is_unknown, limit_s
):
    call, begun = write(2 * REPEATED_S, kind), clock.now_s
    for _ in range(2):
        clock.advance(1)
        call.record_lost_reply()
    assert (call.is_unknown, call.deadline - begun) == (is_unknown, limit_s)
    assert call.arguments == [b"TENURE.CALL", mark_as_retry(WRITE) if is_unknown else WRITE]


def test_write_that_meets_a_claim_stays_with_its_member_and_may_then_wait_there():
    call, route = write(), Route()
    assert call.impatient_arguments() == [b"TENURE.CALL", mark_as_impatient(WRITE)]
    delays_s = [call.after_failure(route, A, CLAIMED) for _ in range(8)]
    assert delays_s == [0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.05, 0.05]
    assert (call.must_wait, call.impatient_arguments(), route.left) == (True, [b"TENURE.CALL", WRITE], [])


@pytest.mark.parametrize(("command", "retry"), [(b"GET a", b"GET a"), (b"MGET a b", b"mGET a b")])
def test_only_a_read_of_several_keys_waits_for_a_claim_at_the_leader(command, retry):
    call = Attempts(Kind.READ, command.split(), 5)
    call.after_failure(Route(), A, CLAIMED)
    assert call.arguments == retry.split()


def test_write_that_meets_leases_pauses_until_they_end_and_does_not_wait_at_the_leader():
    call, route = write(0.5), Route()
    assert (call.after_failure(route, A, LEASED), call.must_wait, route.left) == (0.25, False, [])


@pytest.mark.parametrize(
    ("kind", "errors", "diagnosis", "error", "text"),
    [
        (Kind.WRITE, [], "", Timeout, "no member could be reached in time$"),
        (Kind.WRITE, [], "; no quorum", Timeout, "could serve the call in time; no quorum$"),
        (Kind.WRITE, [UNREACHABLE], "", Timeout, "could be reached in time; the last attempt failed with: refused$"),
        (Kind.WRITE, [unsent(TimeoutError())], "", Timeout, "could be reached"),
        (Kind.READ, [BROKEN], "", Timeout, "could be reached"),
        (Kind.READ, [TimeoutError(), UNREACHABLE], "", Timeout, "could serve the call"),
        (Kind.WRITE, [NO_LEADER, UNREACHABLE], "", Timeout, "could serve the call"),
        (Kind.WRITE, [BROKEN, UNREACHABLE], "; no quorum", OutcomeUnknown, "after it was sent.*; no quorum$"),
        (Kind.WRITE, [UNTRUSTED, UNREACHABLE], "", CredentialsError, "self-signed"),
        (Kind.WRITE, [NO_LEADER, UNTRUSTED], "", Timeout, "could serve the call"),
        (Kind.WRITE, [STRANGER, STRANGER], "", Timeout, "in time; skipped a:7000, b:7000: "),
    ],
)
def test_error_at_the_deadline(kind, errors, diagnosis, error, text):
    call, route = write(kind=kind), Route()
    for member, failure in zip(MEMBERS, errors, strict=False):
        call.after_failure(route, member, failure)
    with pytest.raises(error, match=text) as raised:
        raise call.overdue(diagnosis)
    assert raised.value.__cause__ is (errors[-1].__cause__ or errors[-1] if errors else None)


def test_ended_call_keeps_no_error():
    call = write()
    call.after_failure(Route(), A, UNTRUSTED)
    call.end()
    overdue = call.overdue("")
    assert (type(overdue), overdue.__cause__) == (Timeout, None)


class Read(list):
    pin = None


@pytest.mark.parametrize(
    ("is_kept", "has_failed", "after_s", "member"),
    [(True, False, 0, C), (True, True, 0, B), (False, False, 0, B), (False, False, 5, None)],
)
def test_pinned_read_first_tries_the_member_that_has_its_state(clock, is_kept, has_failed, after_s, member):
    read, route = Read([b"TENURE.READ"]), Route(B)
    read.pin = SimpleNamespace(member=C, is_kept=is_kept)
    call = PinnedAttempts(read, 5)
    if has_failed:
        call.after_failure(route, C, BROKEN)
    clock.advance(after_s)
    assert (next_member(call, route), read.pin.member) == (member, member or C)
    assert (call.kind, call.arguments) == (Kind.READ, read)


@pytest.mark.parametrize(("state", "error"), [("is_closed", Closed), ("is_cancelled", asyncio.CancelledError)])
def test_pinned_read_ends_with_its_store_and_its_caller(state, error):
    with pytest.raises(error):
        next_member(PinnedAttempts(Read(), 5), Route(), **{state: True})


def acquire(wait_ms):
    return locks.encode(locks.ACQUIRE, b"job", 7, 3000, wait_ms, b"note")


@pytest.mark.parametrize(
    ("wait_ms", "after_s", "left_ms"),
    [(0, 0, 0), (2000, 1.5, 500), (2000, 3, 0), (locks.WAIT_FOREVER_MS, 3, locks.WAIT_FOREVER_MS)],
)
def test_lock_request_first_does_not_wait_and_then_waits_for_the_time_that_is_left(clock, wait_ms, after_s, left_ms):
    call = AcquireAttempts(acquire(wait_ms), 5)
    assert (call.kind, call.name, call.waits) == (Kind.TAKE, b"job", wait_ms > 0)
    assert call.arguments == [b"TENURE.TAKE", acquire(0)]
    clock.advance(after_s)
    assert call.waiting_request() == acquire(left_ms)
    call.record_lost_reply()
    assert call.waiting_request() == mark_as_retry(acquire(left_ms))


def test_malformed_lock_request_is_refused():
    with pytest.raises(InvalidArgument):
        AcquireAttempts(acquire(0)[:4], 5)


@pytest.mark.parametrize(("reply", "is_undone"), [(b"\x09", True), (b"\0", False), (None, False), (NO_LEADER, False)])
def test_grant_that_comes_too_late_is_released(reply, is_undone):
    release = [b"TENURE.CALL", locks.encode(locks.RELEASE, b"job", 7, 3000)]
    assert AcquireAttempts(acquire(2000), 5).undo(reply) == (release if is_undone else None)


@pytest.mark.parametrize(("after_s", "wait_ms"), [(0, b"2000"), (0.4996, b"1501"), (3, b"0")])
def test_poll_waits_for_the_time_that_is_left(clock, after_s, wait_ms):
    call = PollAttempts([b"a/", b"b/"], (8, 3), wait_s=2, timeout_s=5)
    assert (call.kind, call.deadline - clock.now_s) == (Kind.POLL, 7)
    clock.advance(after_s)
    assert call.command() == [b"TENURE.POLL", b"8", b"3", wait_ms, b"a/", b"b/"]


@pytest.mark.parametrize("error", [None, NO_LEADER, OSError("WRONGGROUP no")], ids=repr)
def test_only_the_handshakes_refusal_shows_a_wrong_group(error):
    assert wrong_group_error(A, error) is None
    refusal = wrong_group_error(Member(("a", 7000), "group 1"), ReplyError("WRONGGROUP it is group 2"))
    assert str(refusal) == "addresses: a:7000 is listed as group 1: it is group 2"
