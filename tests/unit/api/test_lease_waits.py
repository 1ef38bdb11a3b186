"""What a write with a short timeout does about other clients' leases. The leader and the clock are simulated."""

from datetime import timedelta
from types import SimpleNamespace

import pytest
from tests.harness.lease_refusals import lease_refusal

from tenure._api.lease_waits import HURRIED, LEVEL, LeaseWait, must_hurry, send_hurried
from tenure._api.waits import BLOCKING, run_blocking, without_suspending
from tenure.errors import InvalidArgument, Timeout


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (lease_refusal(250), (0.25, b"flags/")),
        (b"-" + lease_refusal(0, b"") + b"\r\n", (0, b"")),
        (b"TRYAGAIN a transaction over groups is in the way", None),
        (b"$99\r\n" + lease_refusal(250), None),
    ],
)
def test_only_the_leaders_refusal_asks_for_a_wait(clock, answer, expected):
    wait = LeaseWait.parse(answer)
    assert (wait and (wait.until - clock.now_s, wait.prefix)) == expected


@pytest.mark.parametrize(
    ("ends_in_s", "left_s", "pause_s"), [(0.25, None, 0.25), (0.25, 0.31, 0.25), (0.25, 0.29, None), (-1, 0.5, 0)]
)
def test_write_waits_only_if_that_leaves_time_to_commit(clock, ends_in_s, left_s, pause_s):
    wait, deadline = LeaseWait(clock.now_s + ends_in_s, b"flags\xff"), left_s and clock.now_s + left_s
    if pause_s is None:
        with pytest.raises(Timeout, match=r"nothing was written.*'flags.+xff' for another 0\.25 s"):
            wait.pause_s(deadline)
    else:
        assert wait.pause_s(deadline) == pause_s


LEASED = {b"\0leased": b"", b"\0level": bytes([LEVEL])}


@pytest.mark.parametrize(
    ("records", "request_", "timeout", "default_s", "hurries"),
    [
        pytest.param(LEASED, b"\1set", 0.9, 5, True, id="a command"),
        pytest.param(LEASED, b"\2commit", timedelta(seconds=0.9), 5, True, id="a transaction"),
        pytest.param(LEASED, b"\1set", None, 0.9, True, id="a short default"),
        pytest.param(LEASED, b"\1set", 1, 0.9, False, id="enough time"),
        pytest.param(LEASED, b"\4lock", 0.9, 5, False, id="a lock"),
        pytest.param(None, b"\1set", 0.9, 5, False, id="no copy of the store"),
        pytest.param({b"\0level": bytes([LEVEL])}, b"\1set", 0.9, 5, False, id="no leases"),
        pytest.param({b"\0leased": b""}, b"\1set", 0.9, 5, False, id="no level"),
        pytest.param(LEASED | {b"\0level": bytes([LEVEL - 1, 99])}, b"\1set", 0.9, 5, False, id="a downgrade"),
    ],
)
def test_write_is_hurried_if_time_is_short_and_clients_have_leases(records, request_, timeout, default_s, hurries):
    def get_many(keys, as_bytes, database):
        assert (as_bytes, database) == (True, 16)
        return [*map(records.get, keys)]

    backend = SimpleNamespace(default_timeout_s=default_s, view=lambda: records and SimpleNamespace(get_many=get_many))
    assert must_hurry(backend, request_, timeout) is hurries


def test_invalid_timeout_is_refused():
    with pytest.raises(InvalidArgument, match=r"^timeout: "):
        must_hurry(None, b"\1set", "soon")


@pytest.mark.parametrize(
    ("waits_ms", "timeout_s", "timeouts_s", "is_written"),
    [([], None, [0.75], True), ([250, 125], 0.5, [0.5, 0.25, 0.125], True), ([250, 250], 0.5, [0.5, 0.25], False)],
)
def test_hurried_write_is_sent_again_when_the_leases_have_ended(clock, waits_ms, timeout_s, timeouts_s, is_written):
    answers, sent = [*map(lease_refusal, waits_ms), b"+OK"], []
    backend = SimpleNamespace(default_timeout_s=0.75, send=lambda *call: sent.append(call) or answers.pop(0))
    write = send_hurried(BLOCKING._replace(sleep=without_suspending(clock.advance)), backend, b"\1set", timeout_s)
    if is_written:
        assert run_blocking(write) == b"+OK"
    else:
        with pytest.raises(Timeout):
            run_blocking(write)
    assert sent == [(HURRIED + b"\1set", left_s) for left_s in timeouts_s]
