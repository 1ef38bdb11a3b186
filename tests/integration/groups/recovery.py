"""Recovers a group from one member's directory."""

import json

from tests.harness.group_commands import run


def recover(shop, id):
    """Return the options that the recovered member needs."""
    confirmed = "--yes-i-understand-that-writes-may-be-lost"
    said = run("recover", shop.folder / str(id), "--address", shop.address(id, "peer"), confirmed, "--json")
    return ["--cluster", json.loads(said)["cluster"]]
