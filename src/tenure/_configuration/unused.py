"""Warns about `TENURE_` variables that have no effect on the store being opened, or refuses them."""

import dataclasses
import os
lazy from collections.abc import Iterable

from tenure._configuration import variables
from tenure._configuration.setting_warnings import report
from tenure._configuration.variables import full_name, variable
from tenure.config import checked_config, refuse
from tenure.engine._network.urls import MembersUrl, without_password
lazy from tenure.engine._arguments import MemberArguments
lazy from tenure.engine._network.urls import MemoryUrl, PostgresqlUrl

MEMBER_VARIABLES = (*variables.MEMBER, *variables.CONFIG_VARIABLES)
PASSWORD_VARIABLES = ("redis_password", "redis_password_file")
TOKEN_VARIABLES = ("admin_token", "admin_token_file")

# Variables and values that a store has already used, so that opening another store does not warn about them.
used: set[tuple[str, str | None]] = set()


def record_use(names: Iterable[str]) -> None:
    """Record that a store in this process has used these variables."""
    used.update((name, variable(name)) for name in names)


def report_ignored(names: Iterable[str], why: str) -> None:
    """Warn that these variables are ignored. Skips any that are unset."""
    if ignored := [full_name(name) for name in names if variable(name)]:
        report(f"{', '.join(ignored)} {'is' if len(ignored) == 1 else 'are'} ignored, since {why}")


def unused_variables(names: Iterable[str]) -> list[str]:
    """Return the variables among `names` that no store in this process has used."""
    return [name for name in names if (name, variable(name)) not in used]


def refuse_ignored_credentials(given: MemberArguments, remedy: str) -> None:
    """Refuse to open a port without the credential that an ignored variable holds for it."""
    config = checked_config(given.config)
    serves_redis, has_peers = bool(given.redis or given.redis_listen), len(given.members or ()) > 1
    lacking = {
        PASSWORD_VARIABLES: serves_redis and given.redis_password is None,
        TOKEN_VARIABLES: bool(given.admin) and given.admin_token is None,
        ("secret", "secret_file"): has_peers and config.secret is None and config.secret_file is None,
        ("certificate_file",): (serves_redis or bool(given.admin)) and config.certificate_file is None,
    }
    for names in filter(lacking.get, lacking):
        for name in filter(variable, unused_variables(names)):
            raise refuse(full_name(name), f"{remedy}. To run the member without this credential, unset the variable")


def report_for_other_store(directory: str) -> None:
    """Warn about ignored variables when opening a directory other than the one in `TENURE_URL`."""
    path = os.path.abspath(without_password(directory))  # noqa: PTH100
    report_ignored(
        unused_variables(("url", *MEMBER_VARIABLES)),
        f"the program opens the directory {path}, which is not the one in TENURE_URL: "
        "set TENURE_URL to that directory, or have the program open the value of TENURE_URL",
    )


def report_for_url(url: MembersUrl | MemoryUrl | PostgresqlUrl, given: MemberArguments) -> None:
    """Warn about ignored variables when opening a store that has no local member."""
    report_ignored(unused_variables(["url"]), "the program opens another URL")
    taken: tuple[str, ...] = ()
    if isinstance(url, MembersUrl):
        taken = PASSWORD_VARIABLES
        if given.redis_password or url.password:
            report_ignored(unused_variables(PASSWORD_VARIABLES), "the URL or an argument already supplies a password")
        else:
            report_overridden(PASSWORD_VARIABLES[0], PASSWORD_VARIABLES[1])
    if not isinstance(url, MembersUrl) or not url.uses_tls or url.ca_file:
        report_ignored(["ca"], "only a tenures:// URL without a ca_file needs it")
    report_ignored(
        unused_variables(name for name in MEMBER_VARIABLES if name not in taken),
        "the store is opened from a URL, so no member runs in this process. Configure the members where they run",
    )


def report_for_member(found: MemberArguments, given: MemberArguments, overridden: Iterable[str]) -> None:
    """Warn about ignored variables when opening a member that is configured from the environment.

    Args:
        found: the arguments from the environment and the settings file.
        given: the arguments that the program passed.
        overridden: the settings that the program's `config` overrides.
    """
    differing = [
        field.name
        for field in dataclasses.fields(given)
        if field.name in variables.MEMBER and getattr(given, field.name) not in (None, getattr(found, field.name))
    ]
    if given.member_id not in (None, variables.member_id()) and "member_id" not in differing:
        differing.append("member_id")
    differing += [f"{name}_file" for name in ("redis_password", "admin_token") if name in differing]
    report_ignored([*differing, *overridden], "the program passes a different value as an argument")
    if found.redis is None and given.redis is None:
        report_ignored(
            (*PASSWORD_VARIABLES, "redis"), "the member has no address for Redis clients: set TENURE_REDIS_LISTEN"
        )
    else:
        report_overridden(PASSWORD_VARIABLES[0], PASSWORD_VARIABLES[1])
    if found.admin is None and given.admin is None:
        report_ignored((*TOKEN_VARIABLES, "admin"), "the member has no admin address: set TENURE_ADMIN_LISTEN")
    else:
        report_overridden(TOKEN_VARIABLES[1], TOKEN_VARIABLES[0])


def report_overridden(loser: str, winner: str) -> None:
    if variable(winner):
        report_ignored([loser], f"{full_name(winner)} is set too: remove one")
