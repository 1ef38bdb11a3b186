"""Tells a group's cluster from those that `tenure recover` has replaced, by the fields of HELLO and ROLE. No I/O.

A member names the identity of its cluster, and every replaced identity that it has heard of, in any group. So the news
of a recovery also reaches clients and old members that do not have the successor's address.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from tenure.engine._directory.replaced_file import Replaced

__all__ = ["encode_replaced", "identity_in", "is_shunned", "replaced_in"]


def identity_in(fields: Mapping[bytes, Any]) -> int | None:
    """Return a member's identity. 0: it has joined no cluster yet. None: its release names none."""
    return int(fields[b"identity"], 16) if b"identity" in fields else None


def replaced_in(fields: Mapping[bytes, Any]) -> Replaced:
    """Return the replaced clusters that a member has heard of."""
    pairs = (one.split(b":") for one in fields.get(b"replaced", b"").split())
    return frozenset((int(group), int(identity, 16)) for group, identity in pairs)


def encode_replaced(replaced: Replaced) -> bytes:
    """The reverse of `replaced_in`."""
    return b" ".join(b"%d:%016x" % one for one in sorted(replaced))


def is_shunned(group: int, identity: int | None, replaced: Collection[tuple[int, int]]) -> bool:
    """Whether a member may belong to a replaced cluster. After a recovery, one that names no identity may."""
    if identity is None:
        return any(number == group for number, _ in replaced)
    return (group, identity) in replaced
