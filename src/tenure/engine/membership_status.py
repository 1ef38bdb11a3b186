"""How a member stands with the others: who is waited for, who refuses whom, why, and what an operator can do.

The host reports facts; here they become notices, each a sentence that names the remedy. Nothing is refused in silence:
a notice is logged when it begins and when it is over, and stands in the status, in `/health` and in the metrics as long
as it holds. Both sides of a refusal have one.
"""

from __future__ import annotations

import dataclasses
import enum
import logging
import struct
import threading
import time
from collections import Counter
from typing import TYPE_CHECKING

from tenure.engine.addresses import written
from tenure.engine.protocol import Notice
from tenure.errors import Refused, TenureError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from tenure._host.python.host_core import HostCore

__all__ = [
    "CALLS",
    "COMMANDS",
    "MembershipStatus",
    "Other",
    "Refusal",
    "Remedies",
    "Report",
    "Situation",
    "notices_of",
    "read_report",
]

logger = logging.getLogger("tenure.engine")

ASK_NS = 1_000_000_000


class Situation(enum.IntEnum):
    """How this member stands with its group; numbers of `_host/peers/peer_info.pxd`."""

    BELONGS = 0
    FOUNDS = 1
    LOST_DISK = 2
    OUTSIDE = 3
    REMOVED = 4
    BEHIND_WORD = 5


class Handshake(enum.IntEnum):
    """Why a handshake was refused; numbers of `_net/handshake.pxd`."""

    NONE = 0
    VERSION = 1
    CLUSTER = 2
    TARGET = 3
    MEMBER = 4
    STALE = 5
    DUPLICATE = 6
    CREDENTIALS = 7
    OLDER = 8
    NEWER = 9


class Refusal(enum.IntEnum):
    """Why a member refuses to vote or to follow; numbers of `_raft/types.pxd`."""

    NOT = 0
    OTHER_FOUNDERS = 1
    HAS_ENTRIES = 2
    LOST_DISK = 3
    BEHIND = 4


@dataclasses.dataclass(frozen=True, slots=True)
class Other:
    """What is known of another host.

    Attributes:
        instance: of its process.
        start_counter: the greatest start that it knows of this host, said when it refused this one.
        refused_here: why this host refused it last.
        refused_there: why it refused this host last.
        alive: another process runs under this host's identity, it says.
        counted: what it counts this member as: 0 nobody, 1 a voter, 2 a learner, 3 removed.
        blank: it has neither voted nor stored anything.
        other_group: its group of the same name is another.
        refusal: what it said to the last question of this member's core.
        greeted: it said anything at all.
    """

    instance: int
    start_counter: int
    refused_here: int
    refused_there: int
    alive: bool
    counted: int
    blank: bool
    other_group: bool
    refusal: int
    greeted: bool


@dataclasses.dataclass(frozen=True, slots=True)
class Report:
    """What the host reports: this member's situation, the founders that it waits for, and the others by id."""

    situation: Situation
    missing: tuple[int, ...]
    others: Mapping[int, Other]


NOTHING = Report(Situation.BELONGS, (), {})


@dataclasses.dataclass(frozen=True, slots=True)
class Remedies:
    """What a person can do about it, in the terms of how the member is run."""

    add: str
    replace: str


# For a program that has the engine in its hands,
CALLS = Remedies(
    add='`add_voter({own}, "{address}")` on the engine of the member that leads',
    replace="`replace({id})` on the engine of the member that leads",
)
# and for a member with an admin endpoint, which the commands of `tenure` speak to.
COMMANDS = Remedies(
    add="`tenure members add {own} {address} --admin ADDRESS`, the admin address of a member that belongs to it",
    replace="`tenure members replace {id}`",
)


def read_report(data: bytes) -> Report:
    """The report that `make_report` of `_host/peers/peer_info.pyx` wrote."""
    situation, count = struct.unpack_from("<BH", data)
    missing = struct.unpack_from(f"<{count}Q", data, 3)
    others = {}
    for id, instance, starts, *facts in struct.iter_unpack("<QQQ8B", data[5 + 8 * count :]):
        here, there, alive, counted, blank, other_group, refusal, greeted = facts
        others[id] = Other(
            instance, starts, here, there, bool(alive), counted, bool(blank), bool(other_group), refusal, bool(greeted)
        )
    return Report(Situation(situation), missing, others)


# ----------------------------------------------------------------------------------------------------------- sentences


def named(ids: tuple[int, ...]) -> str:
    """The members as a text: "member 2", or "members 2 and 3"."""
    texts = [str(id) for id in ids]
    if len(texts) == 1:
        return f"member {texts[0]}"
    return f"members {', '.join(texts[:-1])} and {texts[-1]}"


def notices_of(report: Report, own: int, address: str | None, remedies: Remedies = CALLS) -> tuple[Notice, ...]:
    """What a person should know, own matters first; `address` is where others reach this member."""
    found = []
    if (sentence := SITUATIONS.get(report.situation)) is not None:
        about = report.missing or (own,)
        facts = {"own": own, "address": address or "HOST:PORT"}
        message = sentence.format(missing=named(about), add=remedies.add.format(**facts), **facts)
        found.append(Notice(report.situation.name.lower(), about, message))
    for id, other in sorted(report.others.items()):
        for code, sentence in objections(other, report.situation):
            who = f"member {id}" if id else "a host that did not come to say who it is"
            add = remedies.add.format(own=id, address="HOST:PORT")
            message = sentence.format(id=id, own=own, who=who, add=add, replace=remedies.replace.format(id=id))
            found.append(Notice(code, (id,) if id else (), message))
    return tuple(found)


def objections(other: Other, situation: Situation) -> Iterator[tuple[str, str]]:
    """What stands between this member and another: code and sentence."""
    is_said = other.refused_there == Handshake.MEMBER and situation in (Situation.OUTSIDE, Situation.REMOVED)
    if other.other_group:
        yield "other_group", OTHER_GROUP
    elif other.refusal in OBJECTIONS and situation not in (Situation.OUTSIDE, Situation.LOST_DISK):
        yield Refusal(other.refusal).name.lower(), OBJECTIONS[other.refusal]
    if other.refused_here == Handshake.MEMBER and situation is Situation.FOUNDS:
        yield "refuses", NOT_LISTED
    elif other.refused_here in REFUSED_HERE:
        yield "refuses", REFUSED_HERE[other.refused_here]
    if other.refused_there in (Handshake.STALE, Handshake.DUPLICATE) and other.alive:
        yield "copied", COPIED
    elif other.refused_there in REFUSED_THERE and not is_said:
        yield "refused", REFUSED_THERE[other.refused_there]


# {own} is this member, {address} where others reach it, {id} the other one; {add} and {replace} are remedies.
SITUATIONS: Mapping[int, str] = {
    Situation.FOUNDS: (
        "waiting for {missing} to found the group: it begins once all its founders run, with the same members in "
        "their settings"
    ),
    Situation.OUTSIDE: (
        "the group has begun without member {own}, and nothing is founded beside it; let it in by {add}"
    ),
    Situation.LOST_DISK: (
        "member {own} has a vote in its group, but its directory is empty: it votes no more, and waits for the "
        "leader to take it in as a new member; where no leader is found, start the members that still have their "
        "directories, and if those are too few, see `tenure recover`"
    ),
    Situation.REMOVED: (
        "member {own} was removed from its group: stop it; to come back it needs an empty directory and an id that "
        "was never used"
    ),
    Situation.BEHIND_WORD: (
        "member {own} once acknowledged more than its directory holds, which was put back from an older copy: it does "
        "not vote until a leader has brought it that far again; where the others are too few to elect one, see "
        "`tenure recover`"
    ),
}
OTHER_GROUP = (
    "member {id} belongs to another group of the same name, which was begun separately; nothing passes between them: "
    "keep the one that has your data, and start the members of the other with empty directories"
)
COPIED = (
    "member {id} refuses this process: another one runs as member {own}, on a copy of its directory; this one waits "
    "until that has ended: stop one of them"
)
# What a peer's core answered.
OBJECTIONS: Mapping[int, str] = {
    Refusal.OTHER_FOUNDERS: (
        "member {id} has other members in its settings than member {own}: nothing is founded before all have the same"
    ),
    Refusal.HAS_ENTRIES: "member {id} holds the data of a group that has begun: none is founded beside it",
    Refusal.LOST_DISK: (
        "member {id} has lost its disk: it counts for nothing until it is taken in as a new member, which the leader "
        "does by itself if `replace_lost_members` is on, and else by {replace}; where too few are left to elect a "
        "leader, see `tenure recover`"
    ),
    Refusal.BEHIND: (
        "member {id} runs on an older copy of its directory: it votes again once it has what it had acknowledged"
    ),
}
NOT_LISTED = "member {id} is refused: it is not among the members in the settings of member {own}"
# Why a handshake was refused.
REFUSED_HERE: Mapping[int, str] = {
    Handshake.OLDER: (
        "member {id} is refused: it runs an older version of tenure, whose protocol this one does not speak; upgrade "
        "member {id}"
    ),
    Handshake.NEWER: (
        "member {id} is refused: it runs a newer version of tenure, whose protocol this one does not speak; upgrade "
        "member {own}"
    ),
    Handshake.CLUSTER: "member {id} is refused: it belongs to another cluster; compare the names in the settings",
    Handshake.MEMBER: (
        "member {id} is refused: it does not belong to the group; let it in by {add}; if it was removed, stop it, or "
        "give it an id that was never used"
    ),
    Handshake.STALE: "member {id} is refused: it runs on an older copy of its directory, or on a new one",
    Handshake.CREDENTIALS: (
        "{who} is refused: it does not show the secret, or a certificate, of this cluster; see `secret_file`"
    ),
    Handshake.DUPLICATE: "member {id} is refused: another process runs as that member, on a copy of its directory",
}
REFUSED_THERE: Mapping[int, str] = {
    Handshake.VERSION: (
        "member {id} refuses this one: their versions of tenure have no protocol in common; upgrade the older one"
    ),
    Handshake.CLUSTER: "member {id} refuses this one: it belongs to another cluster; compare the names in the settings",
    Handshake.CREDENTIALS: (
        "{who} refuses this one: their secrets or certificates differ, or one of them speaks in the clear; see "
        "`secret_file`"
    ),
    Handshake.TARGET: "at the address of member {id} another member answers; compare the addresses in the settings",
    Handshake.MEMBER: "member {id} refuses this one, which does not belong to its group",
}


# ---------------------------------------------------------------------------------------------------------- the present


class MembershipStatus:
    """What holds at present. Refreshed by the events thread, read by any."""

    def __init__(self, core: HostCore, address: Callable[[], str | None]) -> None:
        """`address` tells where others reach this member."""
        self._core = core
        self._address = address
        self._lock = threading.Lock()
        self.remedies = CALLS
        self.report = NOTHING
        self.notices: tuple[Notice, ...] = ()

    def because(self) -> str:
        """The end of a sentence that says that nobody leads: what is in the way, as far as it is known."""
        return "".join(f"; {one.message}" for one in self.notices[:2])

    def check_belongs(self) -> None:
        """Pass unless the group is known to have begun without this member.

        Raises:
            Refused: it has; the message names members that know more.
        """
        report = self.report
        if report.situation is Situation.OUTSIDE:
            others = tuple(id for id, other in report.others.items() if id and other.refused_there == Handshake.MEMBER)
            raise Refused(
                f"member {self._core.member_id} does not belong to the group itself: ask "
                f"{named(others) if others else 'a member'} that does"
            )

    def _without_predecessors(self, report: Report) -> Report:
        """That another member answers where one was that lost its disk is in order: it comes back under a new id.

        Until it belongs to the group both have the address, and then the old one is not looked for any more.
        """
        peers = self._core.peers(time.monotonic_ns() + ASK_NS) or ()
        places = Counter([written(host, port) for _, host, port, *_ in peers] + [self._address()])
        alone = {id for id, host, port, *_ in peers if places[written(host, port)] == 1}
        others = {
            id: dataclasses.replace(other, refused_there=Handshake.NONE)
            if id not in alone and other.refused_there == Handshake.TARGET
            else other
            for id, other in report.others.items()
        }
        return dataclasses.replace(report, others=others)

    def refresh(self) -> None:
        """Ask the host, and log what has begun and what is over."""
        try:
            data = self._core.standing(time.monotonic_ns() + ASK_NS)
        except TenureError:
            return  # stopped, or busy: it is asked again with the next change
        if not data:
            return
        own = self._core.member_id
        report = read_report(data)
        if any(other.refused_there == Handshake.TARGET for other in report.others.values()):
            report = self._without_predecessors(report)
        found = notices_of(report, own, self._address(), self.remedies)
        with self._lock:
            before, self.notices, self.report = self.notices, found, report
        for one in found:
            if one not in before:
                logger.warning(
                    "member %d: %s",
                    own,
                    one.message,
                    extra={"event": "notice", "member": own, "notice": one.code, "others": one.members},
                )
        for one in before:
            if all(one.code != other.code or one.members != other.members for other in found):
                logger.warning(  # as loud as it began: who hears of one hears of the other
                    "member %d: over: %s",
                    own,
                    one.message,
                    extra={"event": "notice_over", "member": own, "notice": one.code, "others": one.members},
                )
