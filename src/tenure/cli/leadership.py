"""`tenure transfer-leader` and `tenure snapshot`: one-off requests to a running member."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from tenure.cli.admin_options import admin_options, ask, client_of, echo_json

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["snapshot", "transfer_leader"]


@click.command("transfer-leader")
@click.argument("target", required=False, type=click.IntRange(1), metavar="[TARGET]")
@click.option("--spread", is_flag=True, help="Spread the leaders of several groups evenly over the voters.")
@admin_options
def transfer_leader(
    target: int | None,
    spread: bool,
    addresses: tuple[str, ...],
    token_file: Path | None,
    ca: Path | None,
    timeout: float,
    as_json: bool,
) -> None:
    """Hand leadership to member TARGET, or to the most suitable member. Writes wait for some milliseconds.

    With several groups, TARGET gets them all. Without TARGET, the member at --admin hands over all that it leads.
    """
    if spread and target is not None:
        raise click.UsageError("Give either TARGET or --spread.")
    client = client_of(addresses, token_file, ca)
    request = {"spread": True} if spread else {} if target is None else {"target": target}
    answer = ask(lambda: client.post("/v1/transfer-leader", request, timeout=timeout), as_json=as_json)
    if as_json:
        echo_json(answer)
    elif led := answer.get("groups_led"):
        for id, count in led.items():
            click.echo(f"member {id} leads {count} of {sum(led.values())} groups")
    else:
        click.echo(f"member {answer['leader']} leads")


@click.command("snapshot")
@admin_options
def snapshot(
    addresses: tuple[str, ...], token_file: Path | None, ca: Path | None, timeout: float, as_json: bool
) -> None:
    """Tell one member to take a snapshot now, so that it can remove the old part of its log."""
    client = client_of(addresses, token_file, ca)
    answer = ask(lambda: client.post("/v1/snapshot", timeout=timeout), as_json=as_json)
    if as_json:
        echo_json(answer)
    elif "indexes" in answer:
        click.echo(f"member {answer['member']} has a snapshot of each of its {len(answer['indexes'])} groups")
    else:
        click.echo(f"member {answer['member']} has a snapshot at index {answer['index']:,}")
