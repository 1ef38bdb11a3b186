"""What a member concludes from the code that has applied its log, and what it remembers over a restart."""

from types import SimpleNamespace

import pytest

from tenure.engine._directory import pieces_file
from tenure.engine._directory.machine_file import MIXED_TERM_FILE, NOTE_FILE, PASSED_FILE
from tenure.engine._machines.code_history import HOST_CODE_NOTE, HOST_ENTRY, CodeHistory
from tenure.engine._machines.ranks import CONFIRMED, STARTED
from tenure.errors import StorageError

OWN, OTHER = 11, 22  # fingerprints


class Member:
    """Member 1, with a simulated host and machine. Its log ended at index 10 when it started, and term 5 came after."""

    first_leader_term = 5

    def __init__(self, directory, *, last_index=10, sync=False):
        self.last_index, self.leader, self.passed, self.replayed = last_index, 2, 0, []
        self.history = CodeHistory(self, str(directory), OWN, member=1, sync=sync)

    def remember(self, passed, term, fingerprint):
        self.remembered = passed, term, fingerprint

    def name_of(self, command):
        return command.name

    def replaying_other_code(self, indexes):
        self.replayed.append(indexes)

    def note(self, term, fingerprint):
        self.history.on_host_entry(term, HOST_ENTRY.pack(HOST_CODE_NOTE, 0, fingerprint))

    def apply(self, term, fingerprint, index, name="add"):
        """Apply the code note of a term's leader, and a call."""
        self.note(term, fingerprint)
        if self.history.watched_term == term:
            self.history.on_command(SimpleNamespace(term=term, index=index, name=name), self)


@pytest.fixture
def writes(monkeypatch):
    """The name of each file that is written, and whether it is synced."""
    written, write = [], pieces_file.write

    def record(path, pieces, *, sync):
        written.append((path.name, sync))
        write(path, pieces, sync=False)

    monkeypatch.setattr(pieces_file, "write", record)
    return written


@pytest.mark.parametrize(
    ("calls", "rank", "replayed"),
    [
        pytest.param([(3, OWN, 4)], STARTED, [], id="the same code"),
        pytest.param([(3, OTHER, 4)], STARTED - 3, [range(4, 11)], id="an old call"),
        pytest.param([(5, OTHER, 10)], STARTED - 5, [range(10, 11)], id="the last call in the log"),
        pytest.param([(5, OTHER, 11)], STARTED - 5, [], id="a new call during a deployment"),
        pytest.param([(4, OTHER, 11)], STARTED - 4, [range(0)], id="an old call that this member had missed"),
        pytest.param([(3, OTHER, 4), (4, OTHER, 6)], STARTED - 4, [range(4, 11)], id="two terms"),
        pytest.param([(3, OTHER, 4), (4, OWN, 6)], STARTED - 3, [range(4, 11)], id="a follower's doubt lasts"),
        pytest.param([(3, OTHER, 4, None)], STARTED, [], id="an entry that is no call"),
    ],
)
def test_calls_that_run_with_other_code_than_their_leaders(tmp_path, caplog, calls, rank, replayed):
    member = Member(tmp_path)
    for call in calls:
        member.apply(*call)
    history = member.history
    assert (history.rank, member.replayed) == (rank, replayed)
    assert history.is_provisional is history.has_replayed_other_code is bool(replayed)
    assert [record.event for record in caplog.records] == ["replay_with_changed_code"] * len(replayed)


@pytest.mark.parametrize(("fingerprint", "name", "watched"), [(OWN, "add", 0), (OTHER, "add", 0), (OTHER, None, 3)])
def test_term_is_watched_only_until_its_first_call(tmp_path, fingerprint, name, watched):
    member = Member(tmp_path)
    member.apply(3, fingerprint, 4, name)
    assert member.history.watched_term == watched


@pytest.mark.parametrize(
    ("entry", "watched"),
    [
        (HOST_ENTRY.pack(HOST_CODE_NOTE, 0, OTHER), 3),
        (HOST_ENTRY.pack(HOST_CODE_NOTE, 0, OWN), 0),
        (HOST_ENTRY.pack(HOST_CODE_NOTE + 1, 0, OTHER), 0),
        (b"short", 0),
    ],
    ids=["other code", "own code", "another kind of entry", "another size"],
)
def test_only_a_note_of_other_code_is_watched(tmp_path, entry, watched):
    history = Member(tmp_path).history
    history.on_host_entry(3, entry)
    assert history.watched_term == watched


def test_leader_that_runs_a_call_with_its_own_code_loses_only_the_doubt_that_arose_since_it_started(tmp_path):
    for first_rank in (STARTED, STARTED - 7):
        member = Member(tmp_path)
        member.apply(8, OTHER, 11)
        member.leader = 1
        member.apply(9, OWN, 12)
        assert member.history.rank == first_rank
        member.apply(7, OTHER, 13)
        member.history.store_mixed_term()


def test_restart_remembers_the_note_the_doubt_and_the_applied_index(tmp_path, writes):
    member = Member(tmp_path, sync=True)
    assert member.remembered == (0, 0, 0)
    member.apply(3, OTHER, 4)
    for _ in range(2):
        member.history.store_note()
        member.history.store_mixed_term()
        member.history.save_applied_index(8)
    assert writes == [(NOTE_FILE, True), (MIXED_TERM_FILE, True), (PASSED_FILE, False)]
    again = Member(tmp_path)
    assert (again.remembered, again.history.rank, again.history.watched_term) == ((8, 3, OTHER), STARTED - 3, 3)


def test_confirmation_ends_a_stored_mixed_term(tmp_path):
    member = Member(tmp_path)
    member.apply(3, OTHER, 4)
    member.history.store_mixed_term()
    member.history.rank = CONFIRMED
    member.history.store_mixed_term()
    assert Member(tmp_path).history.rank == STARTED


def test_doubt_that_could_not_be_stored_is_stored_next_time(tmp_path, monkeypatch):
    def fail(*_, **__):
        raise StorageError("the disk is full")

    member = Member(tmp_path)
    member.apply(3, OTHER, 4)
    with monkeypatch.context() as patch:
        patch.setattr(pieces_file, "write", fail)
        member.history.store_mixed_term()
    member.history.store_mixed_term()
    assert Member(tmp_path).history.rank == STARTED - 3


@pytest.mark.parametrize(("applied", "passed", "saved"), [(8, 6, 8), (6, 9, 9), (3, 4, 5)])
def test_saved_index_is_the_highest_that_any_leader_is_known_to_have_applied(tmp_path, applied, passed, saved):
    member = Member(tmp_path)
    member.history.save_applied_index(5)
    member.passed = passed
    member.history.save_applied_index(applied)
    assert Member(tmp_path).remembered[0] == saved


@pytest.mark.parametrize("why", ["the log is empty", "they are damaged"])
def test_files_are_disregarded(tmp_path, why):
    member = Member(tmp_path)
    member.apply(3, OTHER, 4)
    member.history.store_note()
    member.history.store_mixed_term()
    member.history.save_applied_index(8)
    if why == "they are damaged":
        for path in tmp_path.iterdir():
            path.write_bytes(path.read_bytes()[:-1])
    for last_index in (0 if why == "the log is empty" else 10, 10):
        again = Member(tmp_path, last_index=last_index)
        assert (again.remembered, again.history.rank) == ((0, 0, 0), STARTED)
