"""How an import turns a replicated command into one that a server accepts from a client."""

import pytest

from tenure.migration.rewrites import to_client_command


@pytest.mark.parametrize(
    ("command", "rewritten"),
    [
        (b"XTRIM key MAXLEN = 5 LIMIT 100", b"XTRIM key MAXLEN = 5"),
        (b"XTRIM key MAXLEN ~ 5 LIMIT 100", b"XTRIM key MAXLEN ~ 5"),
        (b"xtrim key minid 5-0 limit 100", b"xtrim key minid 5-0"),
        (b"XTRIM key MAXLEN", None),
        (b"XADD key NOMKSTREAM MAXLEN = 5 LIMIT 100 1-0 a b", b"XADD key NOMKSTREAM MAXLEN = 5 1-0 a b"),
        (b"XADD key MAXLEN = 5 LIMIT 100 1-0 LIMIT 7", b"XADD key MAXLEN = 5 1-0 LIMIT 7"),
        (b"XADD LIMIT 1-0 LIMIT 7", None),
        (b"RPUSH key LIMIT 7", None),
    ],
)
def test_only_the_limit_of_a_trim_is_removed(command, rewritten):
    assert to_client_command(command.split()) == (rewritten or command).split()
