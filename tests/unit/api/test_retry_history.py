"""Which `with` block counts as the retry of one that has conflicted, and so inherits its turns."""

import contextvars
from types import SimpleNamespace

import pytest

from tenure._api.retry_history import MAX_KEYS, RetryHistory, drop_expired_retry_history, left_retry_history


@pytest.fixture
def left(clock):
    """What a block on the groups "a" and "b" has left, after a conflict on the key "hot"."""
    token = left_retry_history.set(None)
    retry_history = RetryHistory(SimpleNamespace(by_group={"a": None, "b": None}))
    retry_history.leave(b"hot")
    yield retry_history
    left_retry_history.reset(token)


@pytest.mark.parametrize(
    ("groups", "after_s", "inherits"),
    [("ab", 0, True), ("abc", 0.99, True), ("ab", 1, False), ("a", 0, False), ("xy", 0, False)],
)
def test_next_block_inherits_if_it_begins_soon_and_in_the_same_store(clock, left, groups, after_s, inherits):
    clock.advance(after_s)
    assert RetryHistory.of_last_block(groups) is (left if inherits else None)
    assert RetryHistory.of_last_block("ab") is None


def test_only_one_of_the_tasks_that_share_a_context_inherits(left):
    tasks = [contextvars.Context(), contextvars.copy_context(), contextvars.copy_context()]
    assert [task.run(RetryHistory.of_last_block, "ab") for task in tasks] == [None, left, None]


def test_each_conflict_allows_another_second(clock, left):
    clock.advance(0.75)
    left.leave(b"hot")
    clock.advance(0.75)
    assert RetryHistory.of_last_block("ab") is left


@pytest.mark.parametrize(
    ("later_keys", "read", "is_retry"),
    [
        ([], b"hot", True),
        ([], b"cold", False),
        ([b"warm"], b"hot", True),
        ([b"warm"], b"warm", True),
        ([None], b"cold", True),
        ([b"warm"] * (MAX_KEYS - 1), b"hot", True),
        ([b"warm"] * MAX_KEYS, b"hot", False),
    ],
)
def test_block_is_a_retry_if_it_reads_a_key_that_has_conflicted(left, later_keys, read, is_retry):
    for key in later_keys:
        left.add_key(key)
    assert left.is_for_reader(lambda key: key == read) is is_retry


def test_block_that_is_not_known_to_be_a_retry_takes_the_turns_from_the_second_time_on(left):
    assert not left.is_due_on_entry()
    left.leave(b"hot")
    assert left.is_due_on_entry()
    assert [left.is_due_before_version() for _ in range(3)] == [False, True, True]


@pytest.mark.parametrize(("after_s", "is_kept"), [(0.5, True), (1, False)])
def test_expired_retry_history_is_freed(clock, left, after_s, is_kept):
    clock.advance(after_s)
    for _ in range(2):
        drop_expired_retry_history()
    assert left_retry_history.get() == ([left] if is_kept else None)
