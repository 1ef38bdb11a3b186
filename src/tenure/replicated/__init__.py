"""Replicate your own class: `Replicated` runs a member, and `command` marks the methods that change the state."""

from __future__ import annotations

from tenure.replicated._commands import command
from tenure.replicated._replicated import AsyncReplicated, Replicated
from tenure.replicated._workload import workload

__all__ = ["AsyncReplicated", "Replicated", "command", "workload"]
