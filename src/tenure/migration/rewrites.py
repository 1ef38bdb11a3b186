"""Undoes the rewrites by which a source turns a command that tenure has into one that it refuses.

Commands that a client itself chose are left alone. If tenure lacks one, the operator must learn of it before the move.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tenure.migration.connection import Command

STRATEGIES = (b"MAXLEN", b"MINID")


def for_clients(command: Command) -> Command:
    """A replicated command in a form that a server accepts from a client, with the same effect."""
    return without_limit(command) if command[0].upper() in (b"XADD", b"XTRIM") else command


def without_limit(command: Command) -> Command:
    """XADD or XTRIM without LIMIT. A source replaces `~` by the exact result, and its replicas ignore the LIMIT."""
    at = 2
    while at + 1 < len(command):
        option = command[at].upper()
        if option == b"LIMIT":
            command = [*command[:at], *command[at + 2 :]]
        elif option in STRATEGIES:
            at += 3 if command[at + 1] in (b"=", b"~") else 2
        elif option == b"NOMKSTREAM":
            at += 1
        else:
            break  # the entry's id; a field behind it may be named LIMIT
    return command
