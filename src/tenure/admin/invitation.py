"""Builds the invitation: the cluster details that a new host needs to join. Callers add the current membership."""

import dataclasses
from fractions import Fraction
from typing import Any
lazy import os

from tenure.config import CREDENTIAL_FILES
from tenure.engine._arguments import sendable_reads
from tenure.engine._directory import members_file
from tenure.errors import Refused
lazy from tenure.config import Config

__all__ = ["LOCAL_ONLY_SETTINGS", "build_invitation"]

# Settings that concern only one machine, or that each operator must choose explicitly.
LOCAL_ONLY_SETTINGS = frozenset(
    {"fsync", "insecure", "call_timeout_s", "shutdown_timeout_s", "secret", *CREDENTIAL_FILES}
)


def build_invitation(cluster: str, directory: str | os.PathLike[str], config: Config) -> dict[str, object]:
    """Build a member's invitation as JSON data.

    Args:
        cluster: the cluster's name, or its UUID.
        directory: the member's directory, which records the cluster's initial configuration.
        config: the member's settings. The new host copies the cluster-wide ones.

    Raises:
        Refused: the directory does not record the initial configuration.
    """
    roster = members_file.read(directory)
    if roster is None:
        raise Refused("this member does not know its cluster's initial configuration")
    reads, extra = sendable_reads(config)
    invitation: dict[str, Any] = {
        "cluster": cluster,
        "roster": members_file.roster_json(roster),
        "config": {
            name: str(value) if isinstance(value, Fraction) else value
            for name, value in (dataclasses.asdict(config) | {"reads": reads}).items()
            if name not in LOCAL_ONLY_SETTINGS
        },
        **extra,  # not in "config", where older releases reject unknown names
    }
    return invitation
