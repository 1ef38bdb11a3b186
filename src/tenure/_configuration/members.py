"""A member's arguments, from the settings file, from variables and from the program. Each overrides the one before."""

from __future__ import annotations

import dataclasses
import logging
import os
import re
from typing import TYPE_CHECKING, Any

from tenure._configuration import variables
from tenure._configuration.values import Directory
from tenure._configuration.variables import variable
from tenure.config import CREDENTIAL_FILES, Config, checked_config, refuse
from tenure.engine._arguments import MemberArguments
from tenure.engine._directory.names import directory_named
from tenure.errors import InvalidArgument

if TYPE_CHECKING:
    from tenure._configuration.settings_file import Settings
    from tenure._configuration.values import SettingsFile

__all__ = ["listen_flags", "member_of", "settings_table"]

logger = logging.getLogger("tenure.engine")

ANY_PORT = "127.0.0.1:0"  # stands in for the address of a member that has no peers
BETWEEN_MEMBERS = re.compile(r"[\s,;]+(?=\d+=)")
AS_IN_THE_FILE = ("cluster", "redis_password_file", "admin_token_file")
BOOLEANS = {"true": True, "1": True, "yes": True, "false": False, "0": False, "no": False}


def member_of(location: Directory | SettingsFile, given: MemberArguments) -> tuple[str, MemberArguments]:
    """Return the member's directory and its arguments.

    Raises:
        InvalidArgument: a setting is missing, unknown or invalid; the message names it.
    """
    has_variables = any(map(variable, (*variables.MEMBER, *variables.SETTINGS)))
    if isinstance(location, Directory) and not (location.takes_variables and has_variables):
        if variable("members") and not variable("url") and given.members is None:
            logger.warning(
                "TENURE_MEMBERS is ignored, so the store in %s is this machine's own: set TENURE_URL to that directory",
                location.name,
            )
        return directory_named(location.name), given
    from tenure._configuration.settings_file import parse_settings  # it loads the admin server

    table = settings_table(location, given.member_id)
    lists_members = "members" in table or not isinstance(location, Directory)
    names_cluster = "cluster" in table
    if not lists_members:
        table["members"] = {str(table.setdefault("id", 1)): {"peer": ANY_PORT}}
    if given.cluster is not None or not lists_members:
        table.setdefault("cluster", "unused")
    if given.config is not None:
        table["config"] = table.get("config", {}) | changed_settings(checked_config(given.config))
    settings = parse_settings(table, token=os.environ.get("TENURE_ADMIN_TOKEN") or None, **listen_flags())
    found = arguments_of(settings, given)
    found = dataclasses.replace(
        found,
        cluster=found.cluster if names_cluster else None,
        member_id=found.member_id if lists_members or variable("member_id") else None,
        members=found.members if lists_members else None,
        config=found.config if "config" in table or found.config != Config() else None,
    )
    explicit = {name: value for name, value in vars(given).items() if value is not None and name != "config"}
    return str(settings.directory), dataclasses.replace(found, **explicit)


def settings_table(location: Directory | SettingsFile, member_id: int | None = None) -> dict[str, Any]:
    """Return the contents of the settings file, if there is one, with the variables written over them."""
    from tenure._configuration.settings_file import load, member_flag

    table: dict[str, Any] = {"directory": location.name} if isinstance(location, Directory) else load(location.path)
    table |= {name: text for name in AS_IN_THE_FILE if (text := variable(name))}
    if (own_id := variables.member_id() if member_id is None else member_id) is not None:
        table["id"] = own_id
    if (listed := variable("members")) is not None:
        try:
            members = [member_flag(one) for one in BETWEEN_MEMBERS.split(listed.rstrip(",;"))]
        except InvalidArgument:
            raise refuse("TENURE_MEMBERS", "expected 1=host:port,2=host:port,3=host:port") from None
        table["members"] = {str(id): one for id, one in members}
        if len(table["members"]) < len(members):
            raise refuse("TENURE_MEMBERS", "two members have the same id")
    if settings := {name: setting(name, text) for name in variables.SETTINGS if (text := variable(name))}:
        table = {name: value for name, value in table.items() if name not in settings}  # files may stand at the top
        if isinstance(config := table.get("config", {}), dict):  # else `parse_settings` refuses it
            table["config"] = config | settings
    return table


def listen_flags() -> dict[str, Any]:
    """Return the variables that say where this member listens, as arguments of `parse_settings`."""
    return {name: variable(name) for name in ("listen", "redis_listen", "admin_listen")}


def setting(name: str, text: str) -> Any:
    from tenure._configuration.settings_file import setting_value

    if name in (*CREDENTIAL_FILES, "secret"):
        return text
    if isinstance(getattr(Config(), name), bool):
        return BOOLEANS.get(text.lower(), text)
    return setting_value(text)


def changed_settings(config: Config) -> dict[str, Any]:
    """The settings that a program has chosen: a `Config` cannot tell a default from one that was left out."""
    usual = Config()
    return {name: getattr(config, name) for name in variables.SETTINGS if getattr(config, name) != getattr(usual, name)}


def arguments_of(settings: Settings, given: MemberArguments) -> MemberArguments:
    own, members = settings.own, settings.members
    if own.dynamodb is not None:
        raise refuse("dynamodb", "only `tenure serve` serves DynamoDB clients: remove this member's dynamodb address")
    admins = {id: one.admin for id, one in members.items() if one.admin is not None}
    return MemberArguments(
        cluster=settings.cluster,
        member_id=settings.member_id,
        members={id: one.peer for id, one in members.items()},
        learners=[id for id, one in members.items() if one.learner] or None,
        listen=own.listen,
        redis=own.redis,
        redis_listen=own.redis_listen,
        redis_password=settings.redis_password if own.redis or given.redis else None,
        io_threads=settings.io_threads or None,
        admin=None if own.admin is None else admins if len(admins) > 1 else own.admin,
        admin_listen=own.admin_listen,
        admin_token=settings.admin_token if own.admin or given.admin else None,
        config=settings.config,
    )
