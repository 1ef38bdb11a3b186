"""Tests which members of a group the cluster map lists."""

import pytest

from tenure._remote.group_view import GroupView
from tenure._remote.observer import Seen, Sighting
from tenure.engine._directory import replaced_file

OLD, NEW, BLANK, UNNAMED = 11, 22, 0, None
RECOVERED = frozenset({(0, OLD)})
ELECTION_S = 2


class Viewer:
    """One member's view of group 0, which has members 1 to 4."""

    def __init__(self, own_id=9, identity=33, replaced=frozenset()):
        self.view = GroupView(0, (1, 2, 3, 4), own_id, ELECTION_S)
        self.identity, self.replaced, self.now_s = identity, replaced, 0

    def sees(self, id, seen, identity):
        self.view.note(id, Sighting(seen, identity=identity))
        self.view.choose(self.replaced, self.identity, self.now_s)
        return self.view.choice


@pytest.mark.parametrize("identity", [OLD, UNNAMED])
def test_pre_recovery_leader_is_excluded_even_if_no_other_member_responds(identity):
    viewer = Viewer(replaced=RECOVERED)
    assert viewer.sees(1, Seen.LEADING, identity).named == ()
    assert viewer.sees(2, Seen.LEADING, NEW).named == (2,)
    choice = viewer.sees(2, Seen.SILENT, NEW)
    assert (choice.named, choice.usable, choice.shunned, choice.has_failed) == ((2,), (2,), (1,), True)


def test_recovery_of_another_group_excludes_no_members():
    assert Viewer(replaced=frozenset({(1, OLD)})).sees(1, Seen.LEADING, UNNAMED).named == (1,)


def test_members_without_an_identity_count_as_the_same_cluster():
    viewer = Viewer()
    viewer.sees(1, Seen.LEADING, UNNAMED)
    viewer.sees(2, Seen.FOLLOWING, OLD)
    choice = viewer.sees(3, Seen.FOLLOWING, BLANK)
    assert (choice.named, choice.rivals, choice.shunned) == ((1, 2, 3), (), ())


def test_current_cluster_is_kept_while_any_of_its_members_responds():
    viewer = Viewer()
    viewer.sees(3, Seen.LEADING, OLD)
    viewer.sees(4, Seen.FOLLOWING, OLD)
    assert viewer.sees(1, Seen.LEADING, NEW).rivals == (1,)
    viewer.sees(3, Seen.SILENT, OLD)
    assert viewer.sees(4, Seen.LEADERLESS, OLD).named == (4,)
    assert viewer.sees(4, Seen.SILENT, OLD).named == (1,)
    choice = viewer.sees(3, Seen.LEADING, OLD)
    assert (choice.named, choice.rivals) == ((1,), (3,))


def test_cluster_with_a_leader_is_preferred_to_one_that_never_had_one():
    viewer = Viewer()
    viewer.sees(1, Seen.LEADERLESS, OLD)
    assert viewer.sees(2, Seen.LEADING, NEW).named == (2,)


@pytest.mark.parametrize(("replaced", "named"), [(frozenset(), (1,)), (RECOVERED, (2,))])
def test_member_prefers_its_own_cluster_unless_it_was_replaced(replaced, named):
    assert Viewer(own_id=1, identity=OLD, replaced=replaced).sees(2, Seen.LEADING, NEW).named == named


def test_leaderless_member_is_unlisted_only_while_the_group_has_a_leader():
    viewer = Viewer()
    for id in (1, 2, 3):
        choice = viewer.sees(id, Seen.LEADERLESS, OLD)
    assert choice.named == (1, 2, 3)
    assert viewer.sees(2, Seen.LEADING, OLD).named == (2, 1, 3)
    assert viewer.sees(1, Seen.LEADERLESS, OLD).named == (2, 3)
    viewer.sees(3, Seen.LEADERLESS, OLD)
    assert viewer.sees(3, Seen.FOLLOWING, OLD).named == (2, 3)


def test_group_is_marked_failed_only_after_the_election_period():
    viewer = Viewer()
    viewer.sees(1, Seen.LEADING, OLD)
    viewer.now_s = ELECTION_S
    assert not viewer.sees(1, Seen.LEADERLESS, OLD).has_failed
    viewer.now_s += 1
    assert viewer.sees(1, Seen.LEADERLESS, OLD).has_failed


@pytest.mark.parametrize("damage", ["", "{", "7", '[[0, "x"]]', "[[0, 1]]"])
def test_corrupt_replaced_clusters_file_is_logged_and_ignored(tmp_path, caplog, damage):
    replaced_file.write(tmp_path, RECOVERED)
    assert replaced_file.read(tmp_path) == RECOVERED
    (tmp_path / "replaced").write_text(damage)
    assert replaced_file.read(tmp_path) == frozenset()
    assert "cannot be read" in caplog.text
