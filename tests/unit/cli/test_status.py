"""The lines that `tenure status` prints below its table."""

from tenure.admin.sentences import version_lines
from tenure.cli.status import error_line, is_led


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
