"""The lines that `tenure status` prints below its table."""

from tenure.admin.report import notices_json
from tenure.admin.sentences import outside_lines, version_lines
from tenure.cli.status import error_line, is_led
from tenure.engine._membership.status import Handshake, Other, Report, Situation, notices_of


def test_versions_are_listed_only_while_they_differ():
    reports = [{"member_id": 1, "version": "2"}, {"error": "no answer"}, {"member_id": 3, "version": "2"}]
    assert version_lines(reports) == []
    assert version_lines([*reports, {"member_id": 4, "version": "1"}]) == ["1, 3: version 2", "4: version 1"]


def test_an_error_names_its_address_once():
    assert error_line("host:1", "host:1 did not answer") == "host:1 did not answer"
    assert error_line("host:1", "Connection refused") == "host:1: Connection refused"


def test_a_member_that_has_failed_is_not_ready_although_it_answers():
    reports = {"a": {"member_id": 1, "state": "leader"}, "b": {"member_id": 2, "state": "follower"}}
    assert is_led(reports)
    reports["b"]["state"] = "failed"
    assert not is_led(reports)


def test_of_the_members_that_were_not_asked_only_voters_must_be_connected():
    leader = {"member_id": 1, "state": "leader", "peers": [{"id": 2, "connected": False}]}
    assert not is_led({"a": leader})  # as earlier versions report
    assert is_led({"a": leader | {"members": {"2": {"voter": False}}}})


def host(id, applied_index, members, **more):
    return {"member_id": id, "applied_index": applied_index, "members": {str(one): {} for one in members}, **more}


def test_a_host_is_outside_if_the_newest_membership_of_its_cluster_lacks_it():
    group = [host(1, 9, (1, 2)), host(2, 0, (1,)), {"member_id": 4, "error": "no answer"}]
    assert outside_lines(group) == outside_lines([*group, host(3, 99, (3,), cluster="another")]) == []
    (line,) = outside_lines([*group, host(3, 5, (1, 2, 3))])
    assert line.startswith("member 3 is outside the group")


def test_a_host_is_not_called_outside_twice():
    refusal = Other(0, 0, 0, 0, False, 0, False, False, 0, True)

    def notices(own, situation, others):
        return notices_json(notices_of(Report(situation, (), others), own, None))

    for situation, others in (
        (Situation.OUTSIDE, {}),
        (Situation.REMOVED, {}),
        (Situation.BELONGS, {1: refusal._replace(refused_there=Handshake.MEMBER)}),
    ):
        assert outside_lines([host(1, 9, (1,)), host(3, 0, (), notices=notices(3, situation, others))]) == []
    refuses = notices(1, Situation.BELONGS, {3: refusal._replace(refused_here=Handshake.MEMBER)})
    (line,) = outside_lines([host(1, 9, (1,), notices=refuses), host(3, 0, ()), host(4, 0, ())])
    assert line.startswith("member 4 ")
