"""Notices for a member that knows its leader but has been unable to serve requests for some time.

`_host/group/health.pyx` detects these conditions.
"""

lazy from collections.abc import Mapping, Sequence

from tenure.engine.protocol import Notice

HEALTH_GAUGES = ("unreachable_leader", "silent_leader", "log_is_stalled")  # a member is unhealthy if any is nonzero


def health_notices(member: int, groups: Sequence[Mapping[str, int]]) -> tuple[Notice, ...]:
    """Return a host's health notices, given each group's gauges."""
    notices = [
        Notice(
            "leader_unreachable",
            (member, leader),
            f"member {member} has had no working link to its leader, member {leader}, for more than ten seconds, so "
            "its calls time out; check that each can connect to the other's peer address, and any firewall or proxy "
            "between them",
        )
        for leader in sorted({gauges["unreachable_leader"] for gauges in groups} - {0})
    ]
    notices += [
        Notice(
            "leader_silent",
            (member, leader),
            f"member {member} has not heard from a leader for more than ten seconds, so its calls time out; its last "
            f"leader was member {leader}; check that a majority of the voters are running, and that this member has "
            "not been removed",
        )
        for leader in sorted({gauges["silent_leader"] for gauges in groups} - {0})
    ]
    if any(gauges["log_is_stalled"] for gauges in groups):
        message = (
            f"member {member} has waited more than ten seconds for a write to its log, so its calls time out; check "
            "its disk and its open file limit"
        )
        notices.append(Notice("log_stalled", (member,), message))
    return tuple(notices)
