"""Lists the ports that a member listens on, and checks them together before the member starts.

Each port also refuses to open without its credentials, but that reveals only one missing credential for each attempt,
and only after the directory has been created.
"""

from collections.abc import Mapping
from typing import NamedTuple
lazy from collections.abc import Iterable, Sequence

from tenure._process.fork_gate import get_logger
from tenure.config import checked_config, refuse
from tenure.engine._network.addresses import format_address, is_ip_address, is_loopback, resolve_listen_address, split
lazy from tenure.engine._arguments import MemberArguments

logger = get_logger("tenure.engine")

CREDENTIALS_HINT = (
    "`tenure init` writes a settings file and its credentials. To add credentials to existing settings, see "
    "`tenure secret` and docs/security.md"
)
IN_SETTINGS = {"certificate_file": "certificate_file with its key_file"}
IN_PROGRAMS = IN_SETTINGS | {
    "redis_password_file": "redis_password_file (or the argument redis_password)",
    "admin_token_file": "admin_token_file (or the argument admin_token)",
}


class Listener(NamedTuple):
    """One port of a member.

    Attributes:
        name: "peer", "redis", "dynamodb" or "admin".
        address: the "host:port" to listen on.
        field: the argument to blame if `address` is invalid.
        missing: the settings that the port lacks. It needs them only if other machines can reach it.
    """

    name: str
    address: str
    field: str
    missing: tuple[str, ...] = ()


def listeners_of(
    given: MemberArguments, *, dynamodb: str | None = None, has_dynamodb_keys: bool = False
) -> list[Listener]:
    """Return a member's listeners. Only `tenure serve` has one for DynamoDB clients."""
    config, member_id = checked_config(given.config), given.member_id or 1
    admin = given.admin.get(member_id) if isinstance(given.admin, Mapping) else given.admin
    if given.admin is not None and not isinstance(admin, str):
        raise refuse("admin", 'must be "host:port", or a dict of addresses by member id that includes this member')
    listeners = []

    def add(name: str, address: str | None, field: str, **is_set: bool) -> None:
        if address is not None:
            listeners.append(Listener(name, address, field, tuple(key for key in is_set if not is_set[key])))

    if given.listen is None:
        add("peer", (given.members or {}).get(member_id), "members", secret_file=config.members_are_known)
    else:
        add("peer", given.listen, "listen", secret_file=config.members_are_known)
    has_tls = config.certificate_file is not None
    redis = given.redis if given.redis_listen is None else given.redis_listen
    field = "redis" if None in (given.redis, given.redis_listen) else "redis_listen"
    add("redis", redis, field, certificate_file=has_tls, redis_password_file=given.redis_password is not None)
    add("dynamodb", dynamodb, "dynamodb", certificate_file=has_tls, dynamodb_keys_file=has_dynamodb_keys)
    admin = admin and (given.admin_listen or admin)
    add("admin", admin, "admin", certificate_file=has_tls, admin_token_file=given.admin_token is not None)
    return listeners


def describe_credentials(names: Iterable[str], *, in_program: bool = False) -> str:
    """Join the names of credential settings for a message. With `in_program`, mention the equivalent arguments."""
    descriptions = IN_PROGRAMS if in_program else IN_SETTINGS
    return joined([descriptions.get(name, name) for name in dict.fromkeys(names)])


def joined(items: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(items[:-1]), items[-1]]))


def require_credentials(listeners: Iterable[Listener], *, insecure: bool, in_program: bool) -> None:
    """Check that every listener that other machines can reach has its credentials.

    Raises:
        InvalidArgument: credentials are missing, and the message names all of them. Or an address is invalid.
    """
    exposed = [
        listener
        for listener in listeners
        if listener.missing and not insecure
        if not is_loopback(resolve_listen_address(listener.field, listener.address)[0])
    ]
    if exposed:
        missing = describe_credentials((name for one in exposed for name in one.missing), in_program=in_program)
        raise refuse(
            "insecure",
            f"{joined([one.address for one in exposed])} {'is' if len(exposed) == 1 else 'are'} not loopback, so other "
            f"machines can reach this member, and it needs {missing}. {CREDENTIALS_HINT}. In tests you can set "
            "insecure=True, which lets anyone read and write everything",
        )


def warn_about_client_addresses(listeners: Iterable[Listener], member_id: int, members: Mapping[int, str]) -> None:
    """Call `warn_if_unreachable` for each listener except the one for peers, which the engine checks itself."""
    for listener in listeners:
        if listener.name != "peer":
            warn_if_unreachable(listener, member_id, members)


def warn_if_unreachable(listener: Listener, member_id: int, members: Mapping[int, str]) -> None:
    """Warn if a listener's host name resolves to loopback, although other members are on other machines.

    Debian and Ubuntu map a machine's own name to 127.0.1.1. The other members' names are not resolved, since a start
    must not wait for them.
    """
    host, port = split(listener.field, listener.address)
    hosts = {id: split("members", address)[0] for id, address in members.items()}
    is_distributed = any(other != hosts.get(member_id) and not is_local(other) for other in hosts.values())
    if is_ip_address(host) or is_local(host) or not is_distributed:
        return
    resolved, _ = resolve_listen_address(listener.field, listener.address)
    if is_loopback(resolved):
        setting = "listen" if listener.name == "peer" else f"{listener.name}_listen"
        logger.warning(
            "member %d listens on %s, which other machines cannot reach, because %s resolves to that address here: "
            'set `%s` to "0.0.0.0:%d", or correct /etc/hosts',
            *(member_id, format_address(resolved, port), host, setting, port),
        )


def is_local(host: str) -> bool:
    return is_loopback(host) or host.endswith(".localhost")
