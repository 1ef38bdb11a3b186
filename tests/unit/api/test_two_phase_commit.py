"""The steps that a commit over groups sends, and what it concludes from the answers. The groups are simulated.

A transaction is written as one word for each group: "w" writes a key, "u" reads and writes it, "r" reads another one,
"s" lists a range, "l" requires a lock, and "-" leaves the group out. "VALIDATE" is the check of unclaimed reads.
"""

import math
from itertools import pairwise
from types import SimpleNamespace

import pytest
from tests.harness.lease_refusals import lease_refusal

from tenure._api import waits
from tenure._api.codec import locks, transaction
from tenure._api.cross_group import two_phase_commit as module
from tenure._api.cross_group.read_sets import ReadSet
from tenure._api.cross_group.read_validation import Claimed
from tenure._api.cross_group.turn_ranges import range_of_key
from tenure._api.cross_group.two_phase_commit import Part, commit, try_to_delete, write_blindly
from tenure._api.turns import Reads, Turns
from tenure._api.versions import UNKNOWN, group_versions
from tenure._wire import two_phase_commit as wire
from tenure._wire.two_phase_commit import Status
from tenure._wire.varints import encode_varint
from tenure.errors import (
    Closed,
    Conflict,
    LockNotHeld,
    OutcomeUnknown,
    Refused,
    SpansGroups,
    StoreFull,
    Timeout,
    TooLarge,
)

STEPS = {getattr(wire, name): name for name in ("PREPARE", "DECIDE", "CHECK", "FINISH", "RESOLVE", "PROBE")}
PROOF = (b"lock", 7, 8)


def answer(status, number=0, amount=0, tail=b""):
    return b"".join(map(encode_varint, (status, number, amount))) + tail


BUSY, TOO_OLD, CHANGED = answer(Status.BUSY), answer(Status.TOO_OLD, 500), answer(Status.CHANGED)


def leased(wait_ms):
    return answer(Status.BUSY, tail=lease_refusal(wait_ms))


class Group:
    """Its version starts at 100 times its number plus 100, and grows with each step that writes."""

    default_timeout_s = 5.0

    def __init__(self, store, number):
        self.store, self.number, self.version, self.is_attached = store, number, 100 * number + 100, False

    def attach(self):
        self.is_attached = True

    def receive(self, request, timeout_s):
        """Return how long the answer takes, and the answer."""
        if request[0] != wire.LANGUAGE:
            step, usual = "TURN" if locks.kind_of(request) == locks.ACQUIRE else "RELEASE", b"\7"
        else:
            step = STEPS[request[1]]
            self.version += step in ("PREPARE", "DECIDE", "FINISH")
            deleted = int(step == "PREPARE" or (step == "DECIDE" and b"key" in request))
            usual = answer(Status.DONE, 0 if step == "RESOLVE" else self.version, deleted)
            step = ("ABORT", "FINISH")[request[-1]] if step == "FINISH" else step
        return self.store.record(f"{step} {self.number}", request, timeout_s, usual)

    def send(self, request, timeout_s):
        delay_s, result = self.receive(request, timeout_s)
        self.store.clock.advance(min(delay_s, timeout_s or math.inf))
        return returned(OutcomeUnknown() if delay_s > (timeout_s or math.inf) else result)

    async def send_async(self, request, timeout_s):
        delay_s, result = self.receive(request, timeout_s)
        await self.store.clock.wait(delay_s)
        return returned(result)


def returned(result):
    if isinstance(result, BaseException):
        raise result
    return result


class Store:
    """Three groups. `answers` and `delays_s` say by step, such as "PREPARE 0", what differs from a prompt DONE."""

    has_resolvers, contended = True, None

    def __init__(self, clock, background, monkeypatch, is_blocking):
        self.clock, self.background, self.is_blocking = clock, background, is_blocking
        self.backends, self.decider_versions, self.turns = [Group(self, number) for number in range(3)], {}, Turns()
        self.answers, self.delays_s, self.log = {}, {}, []
        self.waits = waits.BLOCKING if is_blocking else waits.ASYNCIO
        monkeypatch.setattr(waits, "time", SimpleNamespace(sleep=clock.advance))
        monkeypatch.setattr(module, "find_instant", self.validate)
        monkeypatch.setattr(module, "jitter", SimpleNamespace(uniform=lambda low, high: low + high))
        monkeypatch.setattr(module, "pending_starts", [])
        monkeypatch.setattr(module, "own_writes", SimpleNamespace(followers=[]))

    def owner_of(self, key):
        return self.backends[int(key[-1:])]

    def record(self, step, request, timeout_s, usual):
        self.log.append(SimpleNamespace(step=step, request=request, timeout_s=timeout_s, at_s=self.clock.elapsed_s))
        scripted = self.answers.get(step)
        return self.delays_s.get(step, 0), (scripted.pop(0) if scripted else None) or usual

    async def validate(self, waits, reads, deadline, *, own_id):
        assert waits.query
        if reads:
            by_number = {group.number: own for group, own in reads.items()}
            returned(self.record("VALIDATE", (by_number, own_id), deadline, None)[1])

    def parts(self, words):
        parts = {}
        for group, word in zip(self.backends, words.split(), strict=False):
            if word != "-":
                key = b"key%d" % group.number
                keys = {read: True for letter, read in (("u", key), ("r", b"read")) if letter in word}
                ranges = [(b"a", b"b", 2)] * ("s" in word)
                lock = SimpleNamespace(proof=lambda: PROOF, record_refusal=lambda by: LockNotHeld(f"in {by.number}"))
                writes = {key: (b"value", 0)} if {"w", "u"} & set(word) else {}
                parts[group] = Part(ReadSet(50 if keys or ranges else 0, keys, ranges), writes, [lock] * ("l" in word))
        return parts

    def run(self, function, *arguments, timeout_s=None):
        work = function(self.waits, self, *arguments, timeout_s and self.clock.now_s + timeout_s)
        return waits.run_blocking(work) if self.is_blocking else self.background.run_until_complete(work)

    def commit(self, words, timeout_s=None):
        return self.run(commit, self.parts(words), self.turns, timeout_s=timeout_s)

    def steps(self):
        """Return the steps that were sent, including those that follow in the background."""
        self.background.advance(60)
        return ", ".join(entry.step for entry in self.log)

    def sent(self, step):
        return [entry for entry in self.log if entry.step == step]


@pytest.fixture(params=["blocking", "asyncio"])
def store(request, clock, background, monkeypatch):
    return Store(clock, background, monkeypatch, request.param == "blocking")


@pytest.mark.parametrize(
    ("words", "steps"),
    [
        ("w w", "PROBE 1, PREPARE 0, DECIDE 1, FINISH 0"),
        ("u - u", "PROBE 2, PREPARE 0, DECIDE 2, FINISH 0"),
        ("w w w", "PROBE 0, PROBE 1, PROBE 2, PREPARE 0, PREPARE 1, DECIDE 2, FINISH 0, FINISH 1"),
        ("wr w", "PROBE 0, PREPARE 1, DECIDE 0, FINISH 1"),
        ("ws w", "PROBE 0, PREPARE 1, DECIDE 0, FINISH 1"),
        ("wl w", "PROBE 0, PREPARE 1, DECIDE 0, FINISH 1"),
        ("wr ws", "PROBE 0, PROBE 1, PREPARE 0, PREPARE 1, VALIDATE, DECIDE 1, FINISH 0"),
        (
            "w wr wr",
            "PROBE 0, PROBE 1, PROBE 2, PREPARE 0, PREPARE 1, PREPARE 2, VALIDATE, DECIDE 2, FINISH 0, FINISH 1",
        ),
        ("w l l", "PROBE 0, PREPARE 0, CHECK 1, CHECK 2, DECIDE 0"),
        ("w r", "PROBE 0, PREPARE 0, VALIDATE, DECIDE 0"),
        ("w l", "PROBE 0, PREPARE 0, CHECK 1, DECIDE 0"),
        ("wl r", "PROBE 0, PREPARE 0, VALIDATE, CHECK 0, DECIDE 0"),
        ("r l", "VALIDATE, CHECK 1"),
    ],
)
def test_steps_of_a_successful_commit(store, words, steps):
    version, deleted = store.commit(words)
    assert store.steps() == steps
    writes = [bool({"w", "u"} & set(word)) for word in [*words.split(), "-"][:3]]
    versions = [group.version if written else UNKNOWN for group, written in zip(store.backends, writes, strict=True)]
    assert (group_versions(version) or version, deleted) == (versions if any(writes) else 0, sum(writes))
    assert all(group.is_attached for group in store.backends[: len(words.split()) : 2])


def test_requests_of_the_short_form(store):
    store.commit("u - wl", timeout_s=3)
    id = store.sent("PREPARE 0")[0].request[3 : 3 + wire.ID_BYTES]
    first = transaction.encode(0, 50, {b"key0": True}, [], {b"key0": (b"value", 0)})
    last = transaction.encode(0, 0, {}, [], {b"key2": (b"value", 0)}, [PROOF])
    assert [(entry.request, entry.timeout_s) for entry in store.log] == [
        (wire.PROBE_REQUEST, 3),
        (wire.encode(wire.PREPARE, id, 2, 300, 1000, tail=first), 3),
        (wire.encode_decide(id, 300, [0], last), 3),
        (wire.encode(wire.FINISH, id, True), 1 if store.is_blocking else None),
    ]


def test_requests_of_the_long_form(clock, store):
    deadline = clock.now_s + Group.default_timeout_s
    store.commit("urs l")
    _, prepare, validate, check, decide = store.log
    id = prepare.request[3 : 3 + wire.ID_BYTES]
    assert (validate.request, validate.timeout_s) == (
        ({0: ReadSet(50, {b"read": True}, [(b"a", b"b", 2)])}, id),
        deadline,
    )
    assert check.request == wire.encode(wire.CHECK, id, tail=transaction.encode(0, 0, {}, [], {}, [PROOF]))
    assert decide.request == wire.encode_decide(id, 100, [], b"")


@pytest.mark.parametrize(
    ("words", "known", "age_s", "probes", "decider_version"),
    [("w w", 30, 0.09, 0, 30), ("w w", 30, 0.1, 1, 200), ("w u", 30, 99, 0, 50), ("w u", 60, 99, 0, 60)],
)
def test_decider_is_probed_unless_it_has_just_answered(clock, store, words, known, age_s, probes, decider_version):
    store.decider_versions[store.backends[1]] = known, clock.now_s
    clock.advance(age_s)
    store.commit(words)
    assert len(store.sent("PROBE 1")) == probes
    assert wire.decode_numbers(store.sent("DECIDE 1")[0].request[3 + wire.ID_BYTES :], 1)[0] == [decider_version]
    assert store.decider_versions[store.backends[1]] == (201, clock.now_s)


def test_answer_to_a_check_does_not_show_that_a_group_knows_the_protocol(store):
    store.commit("w l")
    assert list(store.decider_versions) == [store.backends[0]]


# The transaction, the answers, the error, a part of its message, and the last steps.
FAILURES = [
    ("w w", {"PROBE 1": answer(Status.OLD_LEVEL)}, Refused, "upgrade", "PROBE 1"),
    ("w w", {"PROBE 1": OutcomeUnknown()}, Timeout, "group 1 did not answer", "PROBE 1"),
    ("u w", {"PREPARE 0": CHANGED}, Conflict, "", "PREPARE 0"),
    ("w w", {"PREPARE 0": answer(Status.FULL)}, StoreFull, "", "PREPARE 0"),
    ("w w", {"PREPARE 0": answer(Status.TOO_LARGE, 10, 12)}, TooLarge, "10 bytes .* has 12", "PREPARE 0"),
    ("w w", {"PREPARE 0": OutcomeUnknown()}, Timeout, "nothing was written", "PREPARE 0, ABORT 0"),
    ("w w", {"PREPARE 0": MemoryError()}, MemoryError, "", "PREPARE 0, ABORT 0"),
    ("w u w", {"PREPARE 1": CHANGED}, Conflict, "", "PREPARE 1, ABORT 0"),
    ("w u w", {"PREPARE 0": BUSY, "PREPARE 1": CHANGED}, Conflict, "", "PREPARE 0, PREPARE 1"),
    ("u w w", {"PREPARE 0": CHANGED, "PREPARE 1": Closed()}, Closed, "", "PREPARE 1, ABORT 1"),
    ("w r", {"VALIDATE": Conflict()}, Conflict, "", "VALIDATE, ABORT 0"),
    ("w l", {"CHECK 1": answer(Status.NOT_HELD)}, LockNotHeld, "in 1", "CHECK 1, ABORT 0"),
    ("w u", {"DECIDE 1": CHANGED}, Conflict, "", "DECIDE 1, ABORT 0"),
    ("w r", {"DECIDE 0": answer(Status.FULL)}, StoreFull, "", "DECIDE 0, ABORT 0"),
    ("w w", {"DECIDE 1": Timeout("late")}, Timeout, "late$", "DECIDE 1, ABORT 0"),
    ("w w", {"DECIDE 1": OutcomeUnknown()}, OutcomeUnknown, "", "DECIDE 1, RESOLVE 1, ABORT 0"),
    ("w w", {"DECIDE 1": OSError()}, OSError, "", "DECIDE 1, RESOLVE 1, ABORT 0"),
    ("w w w", {"DECIDE 2": OSError(), "RESOLVE 2": answer(Status.DONE, 1)}, OSError, "", "2, FINISH 0, FINISH 1"),
    ("w w", {"DECIDE 1": OutcomeUnknown(), "RESOLVE 1": Timeout()}, OutcomeUnknown, "", "RESOLVE 1"),
    ("w w", {"DECIDE 1": OutcomeUnknown(), "RESOLVE 1": TOO_OLD}, OutcomeUnknown, "", "RESOLVE 1"),
]


@pytest.mark.parametrize(("words", "answers", "error", "text", "last_steps"), FAILURES, ids=range(len(FAILURES)))
def test_parts_are_aborted_only_if_the_commit_cannot_have_happened(store, words, answers, error, text, last_steps):
    store.answers = {step: [result] for step, result in answers.items()}
    with pytest.raises(error, match=text or None) as raised:
        store.commit(words)
    assert type(raised.value) is error
    assert store.steps().endswith(last_steps)


def test_errors_carry_what_a_program_needs(store):
    store.answers = {"PREPARE 0": [answer(Status.CHANGED, 1), answer(Status.TOO_LARGE, 10, 12)]}
    with pytest.raises(Conflict) as conflict:
        store.commit("ur wr")
    with pytest.raises(TooLarge) as too_large:
        store.commit("w w")
    store.has_resolvers = False
    with pytest.raises(SpansGroups, match="2 groups") as spans:
        store.commit("w w")
    assert conflict.value.key == b"read"
    assert (too_large.value.details, spans.value.details) == ({"size_bytes": 12, "limit_bytes": 10}, {"groups": 2})


@pytest.mark.parametrize(
    ("result", "delay_s", "timeout_s", "took_s", "version"),
    [
        pytest.param(None, 0.5, 5, 0.5, 102, id="answered"),
        pytest.param(Timeout(), 0, 5, 0, 101, id="failed"),
        pytest.param(TOO_OLD, 0, 5, 0, 101, id="refused"),
        pytest.param(None, 30, 5, 1, 101, id="slow"),
        pytest.param(None, 30, 0.5, 0.5, 101, id="slow, with a short timeout"),
        pytest.param(None, 30, 0.01, 0.05, 101, id="slow, at the deadline"),
    ],
)
def test_finish_is_awaited_only_briefly_and_cannot_fail_a_commit(
    clock, store, result, delay_s, timeout_s, took_s, version
):
    store.answers, store.delays_s = {"FINISH 0": [result]}, {"FINISH 0": delay_s}
    assert group_versions(store.commit("w w", timeout_s).version) == [version, 201, UNKNOWN]
    assert clock.elapsed_s == took_s


def test_version_from_a_finish_that_a_resolver_may_have_preceded_is_not_used(store):
    store.delays_s = {"DECIDE 1": 1}
    assert group_versions(store.commit("w w").version)[0] == 101


@pytest.mark.parametrize(
    ("step", "later_steps"),
    [("PROBE 1", ""), ("PREPARE 0", ", RESOLVE 1, ABORT 0"), ("FINISH 0", ", RESOLVE 1, ABORT 0")],
)
def test_interrupted_blocking_caller_leaves_the_parts_to_the_background(
    clock, background, monkeypatch, step, later_steps
):
    store = Store(clock, background, monkeypatch, is_blocking=True)
    store.answers = {step: [KeyboardInterrupt()]}
    with pytest.raises(KeyboardInterrupt):
        store.commit("w w")
    assert store.log[-1].step == step
    assert store.steps().endswith(step + later_steps)
    if later_steps:
        id = store.sent("PREPARE 0")[0].request[3 : 3 + wire.ID_BYTES]
        assert store.sent("RESOLVE 1")[0].request == wire.encode(wire.RESOLVE, id, 200)


@pytest.mark.parametrize(
    ("slow", "last_steps"), [("PREPARE 0", "PREPARE 1, ABORT 0, ABORT 1"), ("DECIDE 2", "DECIDE 2, FINISH 0, FINISH 1")]
)
def test_attempt_whose_caller_has_given_up_commits_only_if_it_has_already_decided(clock, store, slow, last_steps):
    store.delays_s = {slow: 30}
    with pytest.raises(OutcomeUnknown):
        store.commit("w w w", timeout_s=3)
    assert clock.elapsed_s == 5
    assert store.steps().endswith(last_steps)


@pytest.mark.parametrize(
    ("words", "step", "result", "retry"),
    [
        ("w w", "PREPARE 0", BUSY, "PREPARE 0, PROBE 0, PREPARE 1, DECIDE 0, FINISH 1"),
        ("w w", "DECIDE 1", BUSY, "ABORT 0, PREPARE 0, DECIDE 1, FINISH 0"),
        ("w w", "PREPARE 0", TOO_OLD, "PREPARE 0, PREPARE 0, DECIDE 1, FINISH 0"),
        ("w r", "VALIDATE", Claimed(), "ABORT 0, PREPARE 0, VALIDATE, DECIDE 0"),
    ],
    ids=["the busy group becomes the decider", "busy decider", "too old", "claimed"],
)
def test_commit_that_meets_an_obstacle_is_retried_with_a_new_id(store, words, step, result, retry):
    store.answers = {step: [result]}
    store.commit(words)
    assert store.steps().endswith(retry)
    assert len({entry.request[3 : 3 + wire.ID_BYTES] for entry in store.log if "PREPARE" in entry.step}) == 2


@pytest.mark.parametrize(
    ("result", "delay_s", "timeouts_ms"),
    [
        (TOO_OLD, 0.5, [1000] * 7),
        (TOO_OLD, 0.75, [1000] + [2000] * 6),
        (TOO_OLD, 20, [1000, 2000, 4000, 8000, 16_000, 16_000, 16_000]),
        (BUSY, 20, [1000] * 7),
    ],
)
def test_slow_client_that_was_taken_for_dead_asks_for_more_time(store, monkeypatch, result, delay_s, timeouts_ms):
    monkeypatch.setattr(Group, "default_timeout_s", math.inf)
    store.answers, store.delays_s = {"DECIDE 1": [result] * 6}, {"DECIDE 1": delay_s}
    store.commit("w w")
    headers = [wire.decode_numbers(one.request[3 + wire.ID_BYTES :], 3)[0] for one in store.sent("PREPARE 0")]
    assert [header[2] for header in headers] == timeouts_ms
    assert (headers[1][1] == 500) is (result == TOO_OLD)  # that answer has the version to use


def test_busy_commit_takes_turns_in_some_attempts_and_rests_in_the_others(store):
    store.answers = {"DECIDE 1": [BUSY] * 21}
    store.commit("w w")
    times_s = [entry.at_s for entry in store.sent("DECIDE 1")]
    pauses_ms = [round(1000 * (later - earlier)) for earlier, later in pairwise(times_s)]
    assert pauses_ms == [4] * 9 + [100] * 6 + [4] * 6
    assert [b"\0turn:" in entry.request for entry in store.sent("PREPARE 0")] == [
        attempt % 16 in range(4, 10) for attempt in range(22)
    ]
    assert len(store.sent("TURN 0")) == 2
    assert [turn.losses for turn in store.turns.by_group.values()] == [1, 1]


def test_commit_in_its_turns_gives_way_above_the_busy_group(store):
    reads = {group: part.covered() for group, part in store.parts("w wr").items()}
    store.turns.record_conflict(store.backends, reads, None)
    store.turns.take(None)
    store.answers = {"PREPARE 0": [BUSY]}
    store.commit("w wr")
    assert (len(store.sent("TURN 0")), len(store.sent("TURN 1"))) == (1, 2)


def test_turn_covers_the_reads_and_writes_of_a_part(store):
    (part,) = store.parts("wrs").values()
    covered = part.covered()
    assert covered._replace(ranges=sorted(covered.ranges)) == Reads(
        0, [(b"a", b"b"), range_of_key(b"key0"), range_of_key(b"read")]
    )


@pytest.mark.parametrize(("timeout_s", "delays_s", "took_s"), [(0.015, {}, 0.008), (1, {"TURN 0": 0.984}, 1)])
def test_commit_that_stays_busy_times_out_before_its_outcome_could_be_unknown(
    clock, store, timeout_s, delays_s, took_s
):
    store.answers, store.delays_s = {"DECIDE 1": [BUSY] * 99}, delays_s
    with pytest.raises(Timeout, match="nothing was written, because a backup or other transactions"):
        store.commit("w w", timeout_s)
    assert clock.elapsed_s == took_s


@pytest.mark.parametrize("error", [Timeout, OutcomeUnknown])
def test_failure_after_an_obstacle_mentions_the_wait(store, error):
    store.answers = {"DECIDE 1": [BUSY, error("late")]}
    with pytest.raises(error, match="late; before that, the commit had waited"):
        store.commit("w w")


@pytest.mark.parametrize(
    ("checks", "took_s"),
    [
        ([None, None], 0.25),
        ([leased(400), leased(100)], 0.4),
        ([OutcomeUnknown(), leased(300)], 0.3),
        ([BUSY, Timeout()], 0.25),
    ],
    ids=["no other leases", "longer leases", "a silent group", "another obstacle"],
)
def test_commit_stops_the_leases_in_all_written_groups_and_outwaits_the_longest(clock, store, checks, took_s):
    store.answers = {"PREPARE 0": [leased(250)], "CHECK 0": checks[:1], "CHECK 1": checks[1:]}
    store.commit("u w r", timeout_s=3)
    assert clock.elapsed_s == took_s
    assert "PREPARE 0, PREPARE 1, ABORT 1, CHECK 0, CHECK 1, P" in store.steps()
    keys = transaction.encode(0, 0, {}, [], {b"key0": None})
    assert [(entry.request, entry.timeout_s) for entry in store.sent("CHECK 0")] == [
        (wire.encode(wire.CHECK, bytes(wire.ID_BYTES), tail=keys), 3)
    ]


def test_commit_that_cannot_outwait_the_leases_fails_at_once_and_keeps_no_turn(clock, store):
    store.answers = {"DECIDE 1": [BUSY] * 4 + [leased(500)]}
    with pytest.raises(Timeout, match="clients hold leases"):
        store.commit("w w", timeout_s=0.5)
    assert (clock.elapsed_s, store.turns.are_held()) == (0.016, False)


def test_commit_waits_for_starting_watches_before_and_for_its_own_writes_after(clock, store, monkeypatch):
    async def fence(group, deadline, purpose):
        store.record(f"FENCE {group.number}", purpose, deadline, None)

    async def wait_until_visible(keys, deadline):
        store.record("VISIBLE", keys, deadline, None)

    monkeypatch.setattr(module, "pending_starts", [object()])
    monkeypatch.setattr(module, "own_writes", SimpleNamespace(followers=[object()]))
    store.waits, deadline = store.waits._replace(fence=fence, wait_until_visible=wait_until_visible), clock.now_s + 3
    store.commit("w r w", timeout_s=3)
    assert [(entry.step, entry.request, entry.timeout_s) for entry in (*store.log[:3], store.log[-1])] == [
        *((f"FENCE {number}", b"commit", deadline) for number in range(3)),
        ("VISIBLE", [b"key0", b"key2"], deadline),
    ]


def test_blind_write_sends_each_key_to_its_owner_and_releases_its_turns(store):
    store.answers = {"DECIDE 2": [BUSY] * 4}
    assert store.run(write_blindly, {b"key0": (b"value", 0), b"key2": None, b"also0": None}, timeout_s=3) == 2
    first = store.sent("PREPARE 0")[0]
    assert first.request.endswith(transaction.encode(0, 0, {}, [], {b"key0": (b"value", 0), b"also0": None}))
    assert first.timeout_s == 3
    assert store.steps().endswith("RELEASE 0, RELEASE 2")


@pytest.mark.parametrize(
    ("has_resolvers", "result", "deleted"),
    [(True, None, 2), (False, None, None), (True, Status.TOO_LARGE, None), (True, Status.OLD_LEVEL, None)],
)
def test_deletion_reports_that_the_groups_cannot_make_it_atomic(store, has_resolvers, result, deleted):
    store.has_resolvers, store.answers = has_resolvers, {"PREPARE 0": [result and answer(result)]}
    assert store.run(try_to_delete, [b"key0", b"key1"], timeout_s=3) == deleted
    assert all(entry.timeout_s == 3 for entry in store.sent("PREPARE 0"))


def test_deletion_raises_other_refusals(store):
    store.answers = {"PREPARE 0": [Closed()]}
    with pytest.raises(Closed):
        store.run(try_to_delete, [b"key0", b"key1"])
