"""The lines that `tenure status` prints below its table."""

from tenure.admin.sentences import version_lines
from tenure.cli.status import error_line


def test_versions_are_listed_only_while_they_differ():
    reports = [{"member_id": 1, "version": "2"}, {"error": "no answer"}, {"member_id": 3, "version": "2"}]
    assert version_lines(reports) == []
    assert version_lines([*reports, {"member_id": 4, "version": "1"}]) == ["1, 3: version 2", "4: version 1"]


def test_an_error_names_its_address_once():
    assert error_line("host:1", "host:1 did not answer") == "host:1 did not answer"
    assert error_line("host:1", "Connection refused") == "host:1: Connection refused"
