"""`MemberAddresses`: one member's table in the settings file."""

from __future__ import annotations

import dataclasses

__all__ = ["MemberAddresses"]


@dataclasses.dataclass(frozen=True, slots=True)
class MemberAddresses:
    """Where one member of the cluster is found, as "host:port"; only `peer` is needed.

    The fields that end in `listen` are the local listen addresses, if those differ from what others dial. `group`
    is for a store with several groups (`groups.py`).
    """

    peer: str
    redis: str | None = None
    admin: str | None = None
    directory: str | None = None
    learner: bool = False
    listen: str | None = None
    redis_listen: str | None = None
    admin_listen: str | None = None
    dynamodb: str | None = None
    dynamodb_listen: str | None = None
    group: int | None = None
