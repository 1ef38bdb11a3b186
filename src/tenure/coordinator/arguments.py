"""`MemberArguments`: the arguments of `tenure.open`, as processes that share a member pass them on and compare them."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Self

from tenure.config import CREDENTIAL_FILES, Config, refuse
from tenure.engine.cluster_name import UNNAMED, cluster_uuid

if TYPE_CHECKING:
    import uuid

__all__ = ["MemberArguments"]


@dataclasses.dataclass(frozen=True, repr=False)
class MemberArguments:
    """See `tenure.open`. None: the argument was left out."""

    cluster: str | uuid.UUID | None = None
    member_id: int | None = None
    members: Mapping[int, str] | None = None
    listen: str | None = None
    redis: str | None = None
    redis_listen: str | None = None
    redis_password: str | None = None
    admin: str | Mapping[int, str] | None = None
    admin_token: str | None = None
    config: Config | None = None

    def plain(self) -> dict[str, Any]:
        """Return the arguments that were given, as data that means the same in any process and working directory."""
        given = {name: plain_value(value) for name, value in vars(self).items() if value is not None}
        if self.cluster is not None and not isinstance(self.cluster, str):
            given["cluster"] = str(cluster_uuid(self.cluster))
        return given

    @classmethod
    def from_plain(cls, given: Mapping[str, Any]) -> Self:
        """The reverse of `plain`. It skips what only another version of tenure knows."""
        known = fields_of(cls, given)
        if "config" in known:
            known["config"] = Config(**fields_of(Config, known["config"]))
        return cls(**known)

    def check_against(self, running: Mapping[str, Any], pid: int) -> None:
        """Raise `InvalidArgument` for the first argument that contradicts those of the member in process `pid`."""
        running = {"cluster": UNNAMED, "member_id": 1, "config": plain_value(Config()), **running}
        for name, value in self.plain().items():
            if found := difference(name, value, running.get(name)):
                raise refuse(
                    name,
                    f"{found} in process {pid}, which holds the member. Leave the argument out, or stop all processes "
                    "that share the directory to change it",
                )


def plain_value(value: object) -> object:
    if isinstance(value, Config):
        settings = dataclasses.asdict(value)
        # Links stay unresolved, since a renewal of certificates replaces them.
        return settings | {name: os.path.abspath(settings[name]) for name in CREDENTIAL_FILES if settings[name]}  # noqa: PTH100
    return dict(value) if isinstance(value, Mapping) else value


def fields_of(kind: Any, given: Mapping[str, Any]) -> dict[str, Any]:
    return {field.name: given[field.name] for field in dataclasses.fields(kind) if field.name in given}


def difference(name: str, here: Any, there: Any) -> str | None:
    """Describe how two values of an argument differ, without showing secrets."""
    if here == there or (name == "cluster" and cluster_uuid(here) == cluster_uuid(there)):
        return None
    if name == "config":
        differing = (one for one in here if one in there and here[one] != there[one])
        return next((f"{one} is {here[one]!r} here, but {there[one]!r}" for one in differing), None)
    if name.endswith(("_password", "_token")):
        return "differs from the one"
    return f"is {here!r} here, but {there!r}"
