"""Single-threaded tests of the lease word: packing, rounding, wraparound, closing and clock failure."""

import inspect
import os
import pickle
import subprocess
import sys
import textwrap

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from tenure._core import clock
from tenure._core.lease import Lease

from .lease_model import spec

UNIT = 1 << 20
LAST_GENERATION = (1 << 24) - 1
NO_SUCH_CLOCK = 9999


def test_new_lease_is_invalid() -> None:
    fresh = Lease()
    assert not fresh.valid()
    assert (fresh.generation, fresh.expiry_ns, fresh.remaining_ns) == (1, 0, 0)


def test_lease_is_valid_strictly_before_its_expiry() -> None:
    held = Lease()
    assert held.extend(5 * UNIT, 1)
    assert held.valid_at(1)
    assert held.valid_at(5 * UNIT - 1)
    assert not held.valid_at(5 * UNIT)


@given(st.integers(min_value=-(1 << 63), max_value=(1 << 63) - 1))
def test_expiry_is_rounded_down(until_ns: int) -> None:
    held = Lease()
    held.extend(until_ns, held.generation)
    assert held.expiry_ns <= max(until_ns, 0)
    if 0 <= until_ns < 1 << 60:
        assert held.expiry_ns == until_ns // UNIT * UNIT
    assert not held.valid_at(max(until_ns, 0))


def test_expiry_is_clamped_to_40_bits_without_corrupting_the_generation() -> None:
    held = Lease()
    assert held.extend((1 << 63) - 1, 1)
    assert held.generation == 1
    assert held.expiry_ns == ((1 << 40) - 1) * UNIT


@given(st.integers(min_value=-(1 << 63), max_value=0))
def test_lease_is_invalid_at_non_positive_times(now_ns: int) -> None:
    held = Lease()
    held.extend(1 << 50, 1)
    assert not held.valid_at(now_ns)


def test_extend_never_shortens_the_lease() -> None:
    held = Lease()
    assert held.extend(5 * UNIT, 1)
    assert not held.extend(5 * UNIT + 1, 1), "the same end after rounding"
    assert not held.extend(4 * UNIT, 1)
    assert held.extend(6 * UNIT, 1)
    assert held.expiry_ns == 6 * UNIT


def test_h20_extend_with_a_stale_generation_fails() -> None:
    held = Lease()
    sampled = held.generation
    held.invalidate()
    assert not held.extend(5 * UNIT, sampled)
    assert held.extend(2 * UNIT, held.generation), "a smaller end may follow an invalidation"


@pytest.mark.system
def test_generation_wraps_around_and_skips_zero() -> None:
    held = Lease()
    for _ in range(LAST_GENERATION - 1):
        held.invalidate()
    assert held.generation == LAST_GENERATION
    assert held.extend((1 << 60) - 1, LAST_GENERATION)
    held.invalidate()
    assert (held.generation, held.expiry_ns) == (1, 0)


@pytest.mark.parametrize("generation", [0, 2, LAST_GENERATION + 1, LAST_GENERATION + 2, (1 << 32) - 1])
def test_extend_with_a_wrong_generation_fails(generation: int) -> None:
    held = Lease()
    assert not held.extend(5 * UNIT, generation)
    assert held.expiry_ns == 0


def test_closed_lease_can_never_be_extended() -> None:
    held = Lease()
    held.extend(5 * UNIT, 1)
    held.close()
    for _ in range(3):
        held.invalidate()
        assert not any(held.extend(9 * UNIT, generation) for generation in range(4))
        held.close()
    assert (held.generation, held.expiry_ns, held.valid_at(1)) == (0, 0, False)


def test_validity_and_remaining_time_use_the_current_clock() -> None:
    held = Lease()
    now_ns = clock.now_ns()
    held.extend(now_ns + 10**10, 1)
    assert held.valid()
    assert 10**10 - 10**9 - UNIT < held.remaining_ns <= 10**10
    past = Lease()
    past.extend(now_ns - UNIT, 1)
    assert not past.valid()
    assert past.remaining_ns == 0


def test_h08_lease_is_invalid_if_the_clock_is_unreadable() -> None:
    held = Lease()
    held.extend(clock.now_ns() + 10**12, 1)
    try:
        clock._set_source(NO_SUCH_CLOCK)
        assert not held.valid()
        assert held.remaining_ns == 0
    finally:
        clock._set_source(clock.CLOCK_ID)
    assert held.valid()


class LeaseAgainstTheModel(RuleBasedStateMachine):
    """Checks random call sequences on a real `Lease` against `lease_model.spec`."""

    def __init__(self) -> None:
        super().__init__()
        self.real = Lease()
        self.word = (1, 0)
        self.sampled = 1

    def both(self, name: str, *arguments: int) -> object:
        self.word, result = spec(self.word, name, arguments, LAST_GENERATION)
        return result

    @rule()
    def sample(self) -> None:
        self.sampled = self.real.generation
        assert self.sampled == self.both("generation")

    @rule(until=st.integers(0, 20), fraction=st.integers(0, UNIT - 1))
    def extend(self, until: int, fraction: int) -> None:
        assert self.real.extend(until * UNIT + fraction, self.sampled) == self.both("extend", until, self.sampled)

    @rule()
    def invalidate(self) -> None:
        self.real.invalidate()
        self.both("invalidate")

    @rule(now=st.integers(0, 20))
    def valid(self, now: int) -> None:
        assert self.real.valid_at(now * UNIT) == self.both("valid", now)

    @rule(closing=st.integers(0, 9))
    def close(self, closing: int) -> None:
        if closing == 0:
            self.real.close()
            self.both("close")

    @invariant()
    def the_words_are_equal(self) -> None:
        assert (self.real.generation, self.real.expiry_ns) == (self.word[0], self.word[1] * UNIT)


TestLeaseAgainstTheModel = LeaseAgainstTheModel.TestCase
TestLeaseAgainstTheModel.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


def test_h31_leases_are_closed_in_a_forked_child() -> None:
    leases = [Lease() for _ in range(50)]
    for held in leases:
        held.extend(clock.now_ns() + 10**12, 1)
    del leases[10:20]
    child = os.fork()
    if child == 0:
        fine = not any(held.valid() or held.generation or held.extend(1 << 55, 1) for held in leases)
        fine = fine and Lease().extend(1 << 50, 1)  # new leases still work in the child
        os._exit(0 if fine else 1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    assert all(held.valid() for held in leases)


@pytest.mark.system
def test_h31_fork_during_concurrent_lease_creation_does_not_hang() -> None:
    program = """
        import os, threading
        from tenure._core import clock
        from tenure._core.lease import Lease
        done = threading.Event()
        def churn():
            while not done.is_set():
                [Lease() for _ in range(20)]
        threads = [threading.Thread(target=churn) for _ in range(4)]
        for thread in threads: thread.start()
        held = Lease(); held.extend(clock.now_ns() + 10**12, 1)
        for _ in range(100):
            child = os.fork()
            if child == 0:
                [Lease() for _ in range(20)]
                os._exit(1 if held.valid() else 0)
            assert os.waitpid(child, 0)[1] == 0
        done.set()
        for thread in threads: thread.join()
        assert held.valid()
        print("fine")
    """
    ran = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", textwrap.dedent(program)],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert ran.stdout.strip() == "fine", ran.stderr


def test_lease_cannot_be_subclassed_or_pickled() -> None:
    with pytest.raises(TypeError):
        type("Loose", (Lease,), {})
    with pytest.raises(TypeError):
        pickle.dumps(Lease())


def test_signatures_can_be_inspected() -> None:
    assert list(inspect.signature(Lease.extend).parameters) == ["self", "until_ns", "generation"]
