"""The parts of `tenure serve` that are only needed when the member belongs to one group of a multi-group store."""

import os
import threading
lazy import ssl

from tenure._api.groups import slots_of
from tenure._remote.group_map import GroupMap
from tenure._remote.groups import GroupRemote, StoreIdentityCheck
from tenure._remote.observer import Contact
from tenure._remote.store import CALL_S, make_tls_context
from tenure.admin.page_groups import WatchedGroups
from tenure.cli.preferred_leader import PreferredLeader
from tenure.config import refuse
from tenure.engine._directory.conversion import is_fresh
from tenure.engine._directory.share import Share
from tenure.engine._network.addresses import parse_dial_address
from tenure.engine._network.member_passwords import current
from tenure.errors import CredentialsError
lazy from tenure._api.backend import Backend
lazy from tenure._configuration.groups import Layout
lazy from tenure._configuration.settings_file import Settings
lazy from tenure._observation import schema
lazy from tenure.adapters.dynamodb.routing import Router
lazy from tenure.config import Config
lazy from tenure.engine.protocol import Engine

__all__ = ["ServedGroup", "check_start"]

MIN_ANSWER_TIMEOUT_S = 1.0
FAILED_GROUP_ERROR = "this member can reach no leader of that group"
FORWARDING_GRACE_S = 5.0  # extra time for a forwarded request, on top of the owning group's timeout


def check_start(settings: Settings, *, exercise: bool) -> None:
    """Raise `InvalidArgument` for options that are not allowed in a multi-group store."""
    if settings.layout is None:
        return
    if exercise:
        raise refuse(
            "exercise", "the built-in test load does not support several groups. Generate load with `tenure.connect`"
        )
    if settings.layout.is_recovered and settings.roster is None and is_fresh(settings.directory):
        raise refuse(
            "cluster",
            "a UUID refers to an existing, recovered cluster, so a member with an empty directory needs --join",
        )


class PeerTlsContext:
    """Provides the TLS context for verifying other members, and reloads it when the CA file changes."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._made: tuple[object, ssl.SSLContext | None] | None = None

    def __call__(self) -> ssl.SSLContext | None:
        """Return the context. Thread-safe. Raises `CredentialsError` or `OSError` if the file is unusable."""
        if self._config.certificate_file is None:
            return None
        file = self._config.authority_file
        stamp = None if file is None else ((stat := os.stat(file)).st_ino, stat.st_mtime_ns, stat.st_size)  # noqa: PTH116
        if (cached := self._made) is None or cached[0] != stamp:
            self._made = cached = (stamp, make_tls_context(file or True))
        return cached[1]


class GroupClients:
    """Clients for all groups, with this member's current Redis password and authority. Thread-safe.

    Attributes:
        remotes: one client for each group. Empty until `renew` is called.
    """

    def __init__(self, addresses: list[dict[int, tuple[str, int]]], contact: Contact) -> None:
        self.remotes: list[GroupRemote] = []
        self._addresses, self._contact = addresses, contact
        self._credentials: object = None  # those that `remotes` were created with
        self._lock = threading.Lock()

    def renew(self) -> list[GroupRemote]:
        """Replace the clients if the credentials have changed. Returns the replaced ones, which the caller closes."""
        contact = self._contact
        password, tls = credentials = (contact.password and current(contact.password), contact.trust())
        with self._lock:
            if credentials == self._credentials:
                return []
            remotes = [GroupRemote([*group.values()], password, tls, CALL_S) for group in self._addresses]
            identity_check = StoreIdentityCheck()
            for number, remote in enumerate(remotes):
                remote.assign_group(Share(number, len(remotes)), identity_check)
            outdated, self.remotes, self._credentials = self.remotes, remotes, credentials
        return outdated


class ServedGroup:
    """Monitors all groups of the store until `close` is called.

    Attributes:
        map: the current addresses and leader of each group.
    """

    def __init__(self, settings: Settings, layout: Layout) -> None:
        self._layout, self._config, self._peer_tls_context = layout, settings.config, PeerTlsContext(settings.config)
        answer_s = max(MIN_ANSWER_TIMEOUT_S, settings.config.election_timeout_s)
        has_tls = settings.config.certificate_file is not None
        contact = Contact(layout.store, settings.redis_password, self._peer_tls_context, answer_s, has_tls)
        admins = {id: member.admin for group in layout.members for id, member in group.items() if member.admin}
        pages = {id: f"{'https' if has_tls else 'http'}://{admin}/" for id, admin in admins.items()}
        self.map = GroupMap(self._addresses("redis"), settings.member_id, contact, settings.directory, pages)
        self.map.start()
        preferred = [id for id, member in layout.members[layout.share.group].items() if member.preferred_leader]
        self._preferred = PreferredLeader(preferred[0]) if preferred else None
        # The page has clients of its own, so that its listings cannot delay the end of a transaction.
        self._resolver_clients, self._page_clients = (GroupClients(self._addresses("redis"), contact) for _ in range(2))

    def close(self) -> None:
        """Stop monitoring, and close the connections to the other groups."""
        self.map.close()
        for remote in (*self._resolver_clients.remotes, *self._page_clients.remotes):
            remote.close()

    async def send(self, group: int, request: bytes, timeout_s: float) -> bytes:
        """Send a request to a group, as a client would. Called only on the background thread."""
        for outdated in self._resolver_clients.renew():
            await outdated.close_async()
        return await self._resolver_clients.remotes[group].send_async(request, timeout_s)

    def page_groups(self, own: Backend) -> WatchedGroups:
        """Return all groups for the admin page, with `own` for this member's group. Thread-safe."""
        number, count = self._layout.share
        others = [group for group in range(count) if group != number]
        try:
            for outdated in self._page_clients.renew():
                outdated.close()
        except (CredentialsError, OSError) as error:
            return WatchedGroups([own] * count, dict.fromkeys(others, str(error)))
        backends = [own if group == number else remote for group, remote in enumerate(self._page_clients.remotes)]
        return WatchedGroups(backends, {group: FAILED_GROUP_ERROR for group in others if self.map.has_failed(group)})

    def silent_members(self) -> list[int]:
        """Return the members of all groups that are not responding."""
        return self.map.silent_members()

    def tend_leadership(self, engine: Engine) -> None:
        """Hand leadership to the group's preferred leader if that is due. Call this several times a second."""
        if (preferred := self._preferred) is not None:
            preferred.tend(engine, self.map.sighting(preferred.id))

    def _addresses(self, name: str) -> list[dict[int, tuple[str, int]]]:
        return [
            {id: parse_dial_address(name, text) for id, member in group.items() if (text := getattr(member, name))}
            for group in self._layout.members
        ]

    def router(self) -> Router:
        """Return a router that forwards DynamoDB requests to the other groups."""
        from tenure.adapters.dynamodb.forwarding import Forwarder
        from tenure.adapters.dynamodb.routing import Router

        timeout_s = self._config.call_timeout_s + FORWARDING_GRACE_S
        forwarder = Forwarder(self._addresses("dynamodb"), self.map, self._peer_tls_context, timeout_s)
        return Router(self._layout.store, self._layout.share, forwarder)

    def report(self) -> schema.Layout:
        """Return the `layout` field of this member's status."""
        layout = self._layout
        groups: list[schema.GroupLayout] = [
            {
                "first_slot": (slots := slots_of(number, layout.share.groups))[0],
                "last_slot": slots[-1],
                "leader": self.map.leader(number),
                "admins": {str(id): member.admin for id, member in members.items() if member.admin is not None},
            }
            for number, members in enumerate(layout.members)
        ]
        identity = f"{self.map.identity:016x}" if self.map.identity else None
        return {"store": layout.store, "group": layout.share.group, "identity": identity, "groups": groups}
