"""`tenure recover`: creates a new cluster from one surviving member after a majority is permanently lost.

If the member's directory is damaged, the command uses the intact parts and reports what is lost.

Exit codes: 0 success, 1 the directory cannot be used, 2 invalid arguments or no confirmation.
"""

import json
import logging
import shlex
import sys
from pathlib import Path
from typing import NoReturn

import click

from tenure.cli.directory_type import Directory
lazy from tenure.engine._directory.recovery import Survivor

__all__ = ["recover"]

EXIT_REFUSED = 1
EXIT_USAGE = 2

WARNING = """\
{directory} belongs to member {id} of cluster {cluster}.
{logs}

A new cluster will be created from this directory. Any write that it lacks is lost, acknowledged or not. Any write that
it contains takes effect, even if never acknowledged. The other members' directories can never join the new cluster.

Do this only when a majority of the old members is permanently lost and no old member is running. Otherwise, two
clusters would serve clients without knowing of each other. If several members survive, choose the one with the highest
last term, and among those the one with the highest last index."""
LOG_END_MESSAGE = (
    "ends at index {last_index:,} of term {last_term}; entries up to {commit_index:,} are known to be committed."
)
COMPARE_GROUPS_HINT = (
    "Compare the surviving members group by group: a member may be ahead in some groups and behind in others."
)

DONE_MESSAGE = """\
member {id} is now the only member of cluster {cluster}; the old files are in {kept}.
Start it, and let new members join it:

    {start}"""
SERVE_HINT = """\
tenure serve --cluster {cluster} --id {id} --member {quoted_member} --directory {quoted_directory}

That command has none of your settings, such as client addresses and credentials. To keep using your usual settings
file, remove the other members from it, set cluster = "{cluster}",
check that member {id} has peer = "{address}", and run:

    tenure serve FILE --id {id} --directory {quoted_directory}"""
MULTI_GROUP_HINT = """\
tenure serve FILE --cluster {cluster} --id {id} --directory {quoted_directory}

The new cluster is still {share}. FILE is the settings file that lists all groups.
Remove the lost members from it, but leave its `cluster` unchanged.
This member, and those that join it, need FILE and this --cluster at every start.
If a lost member's machine returns, wipe its directory before anything starts there."""
# Advice printed for a directory with several groups, because `tenure serve` runs only one group per process.
EMBED_EXAMPLE = (
    "NativeEngine(KeyValueMachine(), directory={directory!r}, cluster_id='{cluster}', member_id={id}, "
    "members={{{id}: {address!r}}}, groups={groups})"
)
CUSTOM_MACHINE_EXAMPLE = (
    "NativeEngine(your_machine, directory={directory!r}, cluster_id='{cluster}', member_id={id}, "
    "members={{{id}: {address!r}}})"
)
OPEN_HINT = "\nA program opens it with:\n\n    tenure.open({arguments})"
REPLICATED_CLASS_HINT = "\nFor a replicated class, that is:\n\n    Replicated(YourClass, {arguments})"


@click.command("recover")
@click.argument("directory", type=Directory(exists=True))
@click.option(
    "--id",
    "member_id",
    type=click.IntRange(1),
    help="Check that the directory belongs to the member with this id. [default: accept any]",
)
@click.option(
    "--address",
    metavar="HOST:PORT",
    help="The address at which new members will reach this one. Required unless the old group had one member. "
    "[default: that member's address]",
)
@click.option(
    "--yes-i-understand-that-writes-may-be-lost", "confirmed", is_flag=True, help="Do not ask for confirmation."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def recover(directory: str, member_id: int | None, address: str | None, confirmed: bool, as_json: bool) -> None:
    """Create a new cluster from the DIRECTORY of one member, or from a copy of it. The member must be stopped.

    If DIRECTORY is damaged, the command uses the newest intact snapshot and the intact log entries that follow it, and
    reports what is lost.
    """
    from tenure.engine._directory import recovery
    from tenure.engine._directory.machine_file import has_python_machine
    from tenure.engine._network.addresses import split
    from tenure.errors import TenureError
    from tenure.migration.cached_results import deletions_of_cached_results

    logging.basicConfig(level=logging.WARNING, stream=sys.stderr, format="%(levelname)s %(message)s")
    try:
        if address is not None and split("address", address)[1] == 0:
            raise ValueError(f"{address!r} has no port")
    except ValueError as error:
        raise click.BadParameter(str(error).removeprefix("address: "), param_hint="--address") from None
    try:
        if member_id is None:
            member_id = recovery.survivor(directory)
        own_address = address or recovery.sole_member_address(directory, member_id)
        if own_address is None:
            raise click.UsageError(
                f"--address is required: the old cluster had several members, or {directory} does not record an address"
            )
        if not confirmed and not recovery.pending(directory):
            survivor = recovery.survey(directory, member_id)
            confirm(directory, survivor)
        recovered = recovery.recover(directory, member_id, own_address, deletions_of_cached_results)
    except TenureError as error:
        exit_with(f"tenure: {error}", EXIT_REFUSED)
    if confirmed and recovered.damage:
        click.echo("\n".join(recovered.damage), err=True)
    if as_json:
        click.echo(
            json.dumps(
                {
                    "cluster": str(recovered.cluster_id),
                    "member": recovered.member_id,
                    "base_index": recovered.base_index,
                    "kept": str(recovered.kept),
                    **({"groups": recovered.groups} if recovered.groups > 1 else {}),
                    **({"share": list(recovered.share)} if recovered.share else {}),
                    **({"damage": recovered.damage} if recovered.damage else {}),
                }
            )
        )
    else:
        facts = {
            "id": recovered.member_id,
            "cluster": recovered.cluster_id,
            "address": own_address,
            "directory": str(directory),
        }
        facts["quoted_directory"] = shlex.quote(str(directory))
        facts["quoted_member"] = shlex.quote(f"{recovered.member_id}={own_address}")  # an IPv6 address has brackets
        is_python = has_python_machine(Path(directory))
        template = CUSTOM_MACHINE_EXAMPLE if is_python else SERVE_HINT if recovered.groups == 1 else EMBED_EXAMPLE
        start = (MULTI_GROUP_HINT if recovered.share else template).format(
            groups=recovered.groups, share=recovered.share, **facts
        )
        click.echo(DONE_MESSAGE.format(kept=recovered.kept, start=start, **facts))
        if recovered.groups == 1 and not recovered.share:  # the suggested code only works for a single group
            arguments = f"{str(directory)!r}, cluster='{recovered.cluster_id}', member_id={recovered.member_id}"
            # A saved loopback port may be in use by now. Omitting `members` makes the store pick a free port.
            if address is not None or not own_address.startswith("127.0.0.1:"):
                arguments += f", members={{{recovered.member_id}: {own_address!r}}}"
            click.echo((REPLICATED_CLASS_HINT if is_python else OPEN_HINT).format(arguments=arguments))


def describe_logs(survivor: Survivor) -> str:
    """Describe where each group's log ends."""
    ends = [LOG_END_MESSAGE.format_map(end._asdict()) for end in survivor.groups]
    if len(ends) == 1:
        return f"Its log {ends[0]}"
    return "\n".join([*(f"The log of group {number} {end}" for number, end in enumerate(ends)), COMPARE_GROUPS_HINT])


def confirm(directory: str, survivor: Survivor) -> None:
    """Exit unless the operator types the confirmation phrase."""
    click.echo(
        WARNING.format(
            directory=directory,
            id=survivor.member_id,
            cluster=survivor.cluster_id,
            logs="\n".join([*survivor.damage, describe_logs(survivor)]),
        ),
        err=True,
    )
    wanted = f"recover member {survivor.member_id}"
    click.echo(f"\nTo continue, type: {wanted}", err=True)
    if sys.stdin is None or sys.stdin.readline().strip() != wanted:
        exit_with("tenure: not confirmed; nothing was changed", EXIT_USAGE)


def exit_with(message: str, code: int) -> NoReturn:
    click.echo(message, err=True)
    sys.exit(code)
