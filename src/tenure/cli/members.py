"""`tenure members`: lists and changes the members of a running cluster."""

from typing import Any
lazy from pathlib import Path

import click
lazy from rich.table import Table

from tenure.cli.admin_options import call_or_exit, console_for_tables, echo_json
from tenure.cli.cluster_options import cluster_options, resolve_endpoints

__all__ = ["members"]

PATH = "/v1/members"
MEMBER_ID = click.IntRange(1, (1 << 64) - 1)


@click.group("members")
def members() -> None:
    """List, add, replace and remove members of a running cluster.

    You can send these commands to any member. It redirects changes to the leader, if it knows the leader's admin
    address. A command returns once its change is committed and applied.

    You do not need these commands for a host started with `tenure serve --join`, which adds and promotes itself.
    """


@members.command("list")
@cluster_options
def list_members(
    addresses: tuple[str, ...], url: str | None, token_file: Path | None, ca: Path | None, timeout: float, as_json: bool
) -> None:
    """List the cluster's members, as seen by the member that answers."""
    client = resolve_endpoints(addresses, url, token_file, ca).client()
    show(call_or_exit(lambda: client.get(PATH, timeout=timeout), as_json=as_json), as_json=as_json)


@members.command("add-learner")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@click.argument("address", metavar="HOST:PORT")
@cluster_options
def add_learner(member_id: int, address: str, **how: Any) -> None:
    """Add member ID at HOST:PORT as a learner, which replicates the data but does not vote."""
    change({"change": "add-learner", "id": member_id, "address": address}, **how)


@members.command("promote")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@cluster_options
def promote(member_id: int, **how: Any) -> None:
    """Wait until learner ID has caught up, then make it a voter."""
    change({"change": "promote", "id": member_id}, **how)


@members.command("demote")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@cluster_options
def demote(member_id: int, **how: Any) -> None:
    """Make voter ID a learner, which replicates the data but does not vote."""
    change({"change": "demote", "id": member_id}, **how)


@members.command("add")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@click.argument("address", metavar="HOST:PORT")
@cluster_options
def add(member_id: int, address: str, **how: Any) -> None:
    """Add member ID at HOST:PORT: as a learner first, and as a voter once it has caught up.

    You can start the new member's process before or after you run this command.
    """
    change({"change": "add", "id": member_id, "address": address}, **how)


@members.command("replace")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@cluster_options
def replace(member_id: int, **how: Any) -> None:
    """Let member ID rejoin under a new id after it was restarted without its data. Its process keeps running.

    The leader does this automatically at most four times a day. Use this command for further replacements, or
    to end the wait of a new machine that the notice id_in_use names.
    """
    change({"change": "replace", "id": member_id}, **how)


@members.command("remove")
@click.argument("member_id", type=MEMBER_ID, metavar="ID")
@cluster_options
def remove(member_id: int, **how: Any) -> None:
    """Remove member ID permanently. Stop its process yourself afterwards. The id cannot be used again."""
    change({"change": "remove", "id": member_id}, **how)


def change(
    request: dict[str, object],
    *,
    addresses: tuple[str, ...],
    url: str | None,
    token_file: Path | None,
    ca: Path | None,
    timeout: float,
    as_json: bool,
) -> None:
    """Request one change and print the resulting membership."""
    client = resolve_endpoints(addresses, url, token_file, ca).client()
    show(call_or_exit(lambda: client.post(PATH, request, timeout=timeout), as_json=as_json), as_json=as_json)


def show(answer: dict[str, Any], *, as_json: bool) -> None:
    """Print a membership as a JSON object or a table."""
    if as_json:
        echo_json(answer)
        return
    console = console_for_tables()
    if "share" in answer:
        console.print("These are the members of group {} of {}.".format(*answer["share"]))
    console.print(members_table(answer))
    if answer["joint"]:
        console.print(
            "The configuration is joint: decisions currently need a majority of both the old and the new voters."
        )


def members_table(answer: dict[str, Any]) -> Table:
    """Build a `rich` table of the members."""
    from rich import box
    from rich.table import Table

    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for name in ("member", "address", "role", "leader", "admin"):
        table.add_column(name, overflow="fold")
    for member in answer["members"]:
        table.add_row(
            str(member["id"]),
            member["address"] or "-",
            role(member),
            "leader" if member["leader"] else "",
            member["admin"] or "-",
        )
    return table


def role(member: dict[str, Any]) -> str:
    """Return a member's role in the configuration."""
    if member["voter"]:
        return "voter"
    if member["learner"]:
        return "learner"
    return "leaving" if member["outgoing"] else "-"
