"""The arguments of `tenure.open`, in a form that can be exchanged and compared between processes sharing a member."""

import copy
import dataclasses
import operator
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self, SupportsIndex
lazy import uuid

from tenure.config import CREDENTIAL_FILES, Config
from tenure.engine._directory.cluster_name import UNNAMED, cluster_uuid
from tenure.engine._network.member_passwords import FromFile

IDENTITY_ARGUMENTS = {"cluster", "member_id"}  # these never change for a data directory
# `MemberArguments.plain` adds the files of these arguments, so that the process that runs the member can reload them.
FILE_OF = {"redis_password": "redis_password_file", "admin_token": "admin_token_file"}
PROVISIONAL_ARGUMENT = "is_provisional"
CHOSE_LEASE = "chose_lease"  # see `sendable_reads`


@dataclasses.dataclass(frozen=True, repr=False)
class MemberArguments:
    """The arguments of `tenure.open`; omitted ones are None.

    `learners`, `io_threads` and `admin_listen` can only be set in a settings file or through environment variables.
    `is_provisional` is set by a command that runs the member without the store's settings; see `ProvisionalEngine`.
    """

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
    learners: list[int] | None = None
    io_threads: int | None = None
    admin_listen: str | None = None
    is_provisional: bool | None = None

    def plain(self) -> dict[str, Any]:
        """Return the arguments that are set, as built-in types and absolute paths that another process can use."""
        given = {name: plain_value(value) for name, value in vars(self).items() if value is not None}
        if self.cluster is not None and not isinstance(self.cluster, str):
            given["cluster"] = str(cluster_uuid(self.cluster))
        for name, file in FILE_OF.items():
            if (value := getattr(self, name)) is not None:
                given[file] = value.path if isinstance(value, FromFile) else None
        return given

    @classmethod
    def from_plain(cls, given: Mapping[str, Any]) -> Self:
        """Rebuild the arguments from the result of `plain`, ignoring any that this version does not know."""
        known = known_fields(cls, given)
        if "config" in known:
            known["config"] = Config(**known_fields(Config, received_settings(known["config"])))
        for name, file in FILE_OF.items():
            if name in known and given.get(file) is not None:
                known[name] = FromFile.of(known[name], file, given[file])
        return cls(**known)


def differences(given: Mapping[str, Any], running: Mapping[str, Any]) -> dict[str, str]:
    """Return `{name: description}` for each given argument that differs from what the running member uses."""
    running = {"cluster": UNNAMED, "member_id": 1, "config": DEFAULT_SETTINGS, **running}
    reloaded = [name for name, file in FILE_OF.items() if given.get(file) and given[file] == running.get(file)]
    return {
        name: text
        for name, value in given.items()
        if name not in (*reloaded, *FILE_OF.values()) and (text := describe_difference(name, value, running.get(name)))
    }


def with_absolute_files(config: Config) -> Config:
    """Return a copy of `config` whose files can still be read after the working directory has changed."""
    result = copy.copy(config)  # `dataclasses.replace` would repeat the warnings about unsafe settings
    for name in CREDENTIAL_FILES:
        if (path := getattr(config, name)) is not None:
            object.__setattr__(result, name, str(Path(path).absolute()))
    return result


def sendable_reads(config: Config) -> tuple[str, dict[str, bool]]:
    """Return the value to send for `reads`, and the extra field that `received_reads` needs.

    Release 25a58941 sends and saves "lease" even if that is only its default, and the extra field says whether the user
    chose it. A reader that ignored the field would turn leases on under hypervisors where they are unsafe.
    """
    return config.reads or "lease", {CHOSE_LEASE: config.reads == "lease"}


def received_reads(reads: object, fields: Mapping[str, object]) -> object:
    """Undo `sendable_reads`. If the sender may have used "lease" only as its default, the result is None."""
    return None if reads == "lease" and not fields.get(CHOSE_LEASE) else reads


def received_settings(plain: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a `Config` that `plain_value` has encoded, with `reads` restored."""
    return {**plain, "reads": received_reads(plain.get("reads"), plain)}


def plain_value(value: object) -> object:
    if isinstance(value, Config):
        reads, extra = sendable_reads(value)
        settings: dict[str, Any] = dataclasses.asdict(value) | {"reads": reads} | extra
        # Do not resolve symlinks, since their targets change when a certificate is renewed.
        value = settings | {name: os.path.abspath(settings[name]) for name in CREDENTIAL_FILES if settings[name]}  # noqa: PTH100
    if isinstance(value, Mapping):
        return {plain_value(name): plain_value(item) for name, item in value.items()}
    if isinstance(value, tuple):
        return list(value)
    if isinstance(value, str):  # convert subclasses such as enums, which other processes may be unable to import
        return str.__str__(value)
    if isinstance(value, float):
        return float(value)
    return operator.index(value) if isinstance(value, SupportsIndex) and not isinstance(value, bool) else value


DEFAULT_SETTINGS = plain_value(Config())


def known_fields(kind: Any, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the items of `given` that are fields of the dataclass `kind`."""
    return {field.name: given[field.name] for field in dataclasses.fields(kind) if field.name in given}


def describe_difference(name: str, here: Any, there: Any) -> str | None:
    """Describe how two values of an argument differ, without showing secrets."""
    if here == there or (name == "cluster" and cluster_uuid(here) == cluster_uuid(there)):
        return None
    if name == "config":
        here, there = received_settings(here), received_settings(there)
        differing = [key for key in here if key in there and here[key] != there[key]]
        if "secret" in differing:
            return "secret differs from the one"
        return next((f"{key} is {here[key]!r} here, but {there[key]!r}" for key in differing), None)
    if name.endswith(("_password", "_token")):
        return "differs from the one"
    return f"is {here!r} here, but {there!r}"
