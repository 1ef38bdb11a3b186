"""The processes that share a member exchange its arguments, even if they run different releases."""

import pytest

from tenure.config import Config
from tenure.engine._arguments import MemberArguments, differences


def sent(reads):
    return MemberArguments(config=Config(reads=reads)).plain()


def sent_by_earlier_release(reads):
    """Release c1dcb18f sends "lease" both as its default and as a choice."""
    arguments = sent(reads)
    del arguments["config"]["chose_lease"]
    return arguments


@pytest.mark.parametrize("reads", [None, "lease", "everywhere", "read_index"])
def test_reads_arrives_unchanged_in_a_form_that_earlier_releases_accept(reads):
    assert MemberArguments.from_plain(sent(reads)).config == Config(reads=reads)
    assert sent(reads)["config"]["reads"] == (reads or "lease")


def test_lease_from_an_earlier_release_counts_as_the_default():
    assert MemberArguments.from_plain(sent_by_earlier_release("lease")).config.reads is None
    assert differences(sent(None), sent_by_earlier_release("lease")) == {}


@pytest.mark.parametrize("running", [sent(None), sent_by_earlier_release("lease"), {}])
def test_choosing_lease_is_a_difference_that_reopens_the_member(running):
    assert differences(sent("lease"), running) == {"config": "reads is 'lease' here, but None"}
