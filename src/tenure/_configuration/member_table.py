"""`MemberAddresses`: one member's table in the settings file."""

import dataclasses


@dataclasses.dataclass(frozen=True, slots=True)
class MemberAddresses:
    """One member's addresses, each as "host:port". Only `peer` is required.

    Fields that end in `listen` give the local bind address, if it differs from the one that others connect to. `group`
    and `preferred_leader` are only used in a multi-group store (see `groups.py`).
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
    preferred_leader: bool = False
