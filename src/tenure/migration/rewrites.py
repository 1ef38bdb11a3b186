"""Adapts commands that the source rewrote for replication into a form that tenure accepts.

Commands that are replicated as the client sent them are left alone. If tenure does not support one of those, the
operator needs to find out before switching over.
"""

lazy from tenure.migration.connection import Command

TRIM_STRATEGIES = (b"MAXLEN", b"MINID")


def to_client_command(command: Command) -> Command:
    """Convert a replicated command to an equivalent that servers accept from clients."""
    return without_limit(command) if command[0].upper() in (b"XADD", b"XTRIM") else command


def without_limit(command: Command) -> Command:
    """Strip LIMIT from XADD or XTRIM.

    The source replicates approximate (`~`) trimming as exact trimming. Replicas ignore the leftover LIMIT option, but
    clients may only use it with `~`.
    """
    index = 2
    while index + 1 < len(command):
        option = command[index].upper()
        if option == b"LIMIT":
            command = [*command[:index], *command[index + 2 :]]
        elif option in TRIM_STRATEGIES:
            index += 3 if command[index + 1] in (b"=", b"~") else 2
        elif option == b"NOMKSTREAM":
            index += 1
        else:
            break  # stop at the entry's id, since a field after it may be named LIMIT
    return command
