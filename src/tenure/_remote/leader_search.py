"""Finds out whether a client's calls would be faster if they went straight to the leader. Runs on the background loop.

A follower passes each call on to the leader, which costs a second round trip. But the follower is the better choice if
it answers reads from memory, or if the client's own path to the leader is slower than the detour.
"""

import contextlib
import math
import re
lazy from collections.abc import Sequence

from tenure._api.checked_state import READ_VERSION_COMMAND
from tenure._api.codec import ReplyError
from tenure._process.clock import now_s
from tenure._remote.link import Link, Mode
from tenure._remote.member import SILENCE_TIMEOUT_S, NotSentError
from tenure._remote.sockets import resolve_async
lazy from tenure._remote.member import Member

INFO_COMMAND = (b"INFO", b"replication")
IS_LEADER = re.compile(rb"^role:master\r$", re.MULTILINE)
PASSES_READS_ON = re.compile(rb"^reads_everywhere:0\r$", re.MULTILINE)  # older releases do not say
MEMBER_TIMEOUT_S = 1.0
TIMED_READS = 5
TOLERANCE = 1.25  # the leader must be this much slower to be passed over, since the timings are noisy
FAILURES = (OSError, NotSentError, ReplyError)


async def faster_leader(usual: Member, others: Sequence[Member], known: Member | None) -> Member | None:
    """Return the leader if it is one of `others` and a better choice than `usual`. `known` is the previous result."""
    with contextlib.ExitStack() as links:

        async def describe(member: Member) -> tuple[Link, bytes]:
            deadline = now_s() + MEMBER_TIMEOUT_S
            link = Link(member, await resolve_async(member.address, MEMBER_TIMEOUT_S), Mode(), checks_silence=False)
            links.callback(link.close)
            return link, await link.ask(INFO_COMMAND, deadline, SILENCE_TIMEOUT_S)

        with contextlib.suppress(*FAILURES):
            if known is not None and IS_LEADER.search((await describe(known))[1]):
                return known
        try:
            detour, info = await describe(usual)
        except FAILURES:
            return None
        if IS_LEADER.search(info) or not PASSES_READS_ON.search(info):
            return None
        for member in others:
            with contextlib.suppress(*FAILURES):
                direct, info = await describe(member)
                if IS_LEADER.search(info) and await is_faster(direct, detour):
                    return member
    return None


async def is_faster(direct: Link, detour: Link) -> bool:
    """Compare the fastest of a few linearizable reads on each link."""
    fastest_s = {direct: math.inf, detour: math.inf}
    for link in [direct, detour] * TIMED_READS:
        began = now_s()
        await link.ask(READ_VERSION_COMMAND, began + MEMBER_TIMEOUT_S, SILENCE_TIMEOUT_S)
        fastest_s[link] = min(fastest_s[link], now_s() - began)
    return fastest_s[direct] <= TOLERANCE * fastest_s[detour]
