"""`GroupMap`: which members of each group serve clients now, as one member sees it.

One thread observes every member that the settings list, as a client would. The map is only a hint: every member of the
owning group serves a key, and no other member does. So an outdated map costs only a hop or a retry.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from functools import partial
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger
from tenure._remote.cluster_replies import encoded_map
from tenure._remote.sightings import Observer, Seen, Sighting
from tenure.engine._directory.share import Share
from tenure.engine._network.addresses import format_address
from tenure.engine.protocol import Notice

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from tenure._remote.cluster_replies import Address
    from tenure._remote.sightings import Contact

__all__ = ["GroupMap"]

logger = get_logger("tenure.serve")

FIRST_ROUND_S = 2.0
UNSEEN = Sighting(Seen.SILENT, "it has not answered yet")
NOTICES = {
    Seen.FOREIGN: (
        "group_foreign",
        "group {group} is not where the settings say, so no client is sent to {where}. Give all members the same file",
    ),
    Seen.REFUSING: (
        "group_refuses",
        (
            "group {group} cannot be observed, so clients may miss its leader: {where}. All groups need the same Redis "
            "password, an unrestricted user `default`, and certificates of authority_file for the listed addresses"
        ),
    ),
    Seen.SILENT: ("group_unreachable", "no member of group {group} answers: {where}. Start them, or check the network"),
}
USERS_DIFFER = (
    "the Redis users of group {} differ from those of group {}: send each ACL SETUSER and DELUSER to every group"
)


class GroupMap:
    """Any thread may call its methods."""

    def __init__(self, members: Sequence[Mapping[int, Address]], own_id: int, contact: Contact) -> None:
        """`members` has the Redis addresses of each group, by id."""
        self._members, self._own_id, self._contact = members, own_id, contact
        self._own = next(group[own_id] for group in members if own_id in group)
        self._sightings = {id: UNSEEN for group in members for id in group}
        self._named = [self._chosen(group, ()) for group in range(len(members))]
        self._publish: Callable[[bytes], None] = lambda _: None
        self._lock = threading.Lock()
        self._has_seen_all = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._stopping = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="tenure-map", daemon=True)

    def start(self) -> None:
        """Begin to observe. Waits briefly for a first look at every member, so that the first map names no stranger."""
        self._thread.start()
        self._has_seen_all.wait(FIRST_ROUND_S)

    def publish_to(self, publish: Callable[[bytes], None]) -> None:
        """Call `publish` with the result of `encoded`, now and after each change."""
        with self._lock:
            self._publish = publish
            publish(self.encoded())

    def close(self) -> None:
        """Stop observing. It may be repeated."""
        with contextlib.suppress(RuntimeError):  # the loop is closed already
            self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join(FIRST_ROUND_S)

    # --------------------------------------------------------------------------------------------------------- the map

    def encoded(self) -> bytes:
        """Return the map for the Redis front end."""
        addresses = "+".join(",".join(format_address(*one) for one in group.values()) for group in self._members)
        named = [[group[id] for id in ids] for group, ids in zip(self._members, self._named, strict=True)]
        return encoded_map(self._contact.store, addresses, named, self._own)

    def candidates(self, group: int) -> list[int]:
        """Return the members that may get a request for this group, the best first."""
        usable = (id for id in self._members[group] if self._seen(id) > Seen.FOREIGN)
        return list(dict.fromkeys((*self._named[group], *usable)))

    def is_left(self, group: int, id: int) -> bool:
        """Whether this member has fallen silent, and clients are sent to another."""
        return self._seen(id) <= Seen.SILENT and id not in self._named[group]

    def leader(self, group: int) -> int | None:
        """Return the member that says that it leads this group."""
        return next((id for id in self._named[group] if self._seen(id) is Seen.LEADING), None)

    def notices(self) -> list[Notice]:
        """Return what an operator should know about the groups."""
        groups = range(len(self._members))
        found = [notice for group in groups if (notice := self._notice_of(group)) is not None]
        leaders = {group: self._sightings[id].users for group in groups if (id := self.leader(group)) is not None}
        known = [(group, users) for group, users in leaders.items() if users is not None]
        differing = (group for group, users in known if users != known[0][1])
        return found + [Notice("group_users", (), USERS_DIFFER.format(group, known[0][0])) for group in differing]

    def _seen(self, id: int) -> Seen:
        """This member runs, even if it cannot dial the address at which others reach it."""
        seen = self._sightings[id].seen
        return max(seen, Seen.LEADERLESS) if id == self._own_id else seen

    def _notice_of(self, group: int) -> Notice | None:
        members = self._members[group]
        seen = {id: self._seen(id) for id in members}
        for kind, (code, message) in NOTICES.items():
            ids = tuple(id for id in members if seen[id] is kind)
            if ids and (kind is not Seen.SILENT or len(ids) == len(members)):
                where = f"member {ids[0]} at {format_address(*members[ids[0]])} ({self._sightings[ids[0]].error})"
                return Notice(code, ids, message.format(group=group, where=where))
        return None

    def _chosen(self, group: int, before: Sequence[int]) -> tuple[int, ...]:
        """The master and the replicas. Among equals the master stays, since each change costs clients a connection."""
        usable = [id for id in self._members[group] if self._seen(id) > Seen.FOREIGN]
        if not usable:
            return ()
        master = max(usable, key=lambda id: (self._seen(id), id in before[:1]))
        return (master, *(id for id in usable if id != master and self._seen(id) > Seen.SILENT))

    # ------------------------------------------------------------------------------------------------------ its thread

    def _run(self) -> None:
        with contextlib.closing(self._loop):
            self._loop.run_until_complete(self._observe())

    async def _observe(self) -> None:
        tasks = []
        for group, members in enumerate(self._members):
            for id, address in members.items():
                share, report = Share(group, len(self._members)), partial(self._note, group, id)
                tasks.append(asyncio.create_task(Observer(address, share, self._contact, report).run()))
        await self._stopping.wait()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    def _note(self, group: int, id: int, sighting: Sighting) -> None:
        before, self._sightings[id] = self._sightings[id], sighting
        if sighting.seen is not before.seen:
            if sighting.seen in (Seen.FOREIGN, Seen.REFUSING) and (notice := self._notice_of(group)) is not None:
                logger.warning("%s", notice.message)
            if (chosen := self._chosen(group, self._named[group])) != self._named[group]:
                with self._lock:
                    self._named[group] = chosen
                    self._publish(self.encoded())
        if before is UNSEEN and all(one is not UNSEEN for one in self._sightings.values()):
            self._has_seen_all.set()
