"""Finds the keys that a replicated command may have changed. The result can include keys that did not change."""

from tenure.migration.connection import ErrorReply, Interrupted
from tenure.migration.replay import NON_WRITE_COMMANDS
lazy from tenure.migration.connection import Command
lazy from tenure.migration.server import Server

KEYLESS_COMMANDS = (*NON_WRITE_COMMANDS, b"PING", b"SELECT", b"MULTI", b"EXEC", b"FUNCTION", b"SCRIPT")
ALL_ARGUMENTS = slice(1, None)
MAX_NAME_BYTES = 1 << 16  # a longer argument is presumably a value, and too large to track as a key


class WrittenKeys:
    """Locates each command's key arguments with COMMAND INFO."""

    def __init__(self, *servers: Server) -> None:
        """Each command is looked up on the first of `servers` that knows it."""
        self._servers = servers
        self._positions: dict[bytes, slice | None] = dict.fromkeys(KEYLESS_COMMANDS, slice(0))
        self._positions[b"XGROUP"] = slice(2, 3)  # only its subcommands declare keys

    def of(self, command: Command) -> Command | None:
        """Return the command's keys, or None if the command can change arbitrary keys."""
        name = command[0].upper()
        if name not in self._positions:
            self._positions[name] = self._look_up_key_positions(name)
        positions = self._positions[name]
        if positions is None or (positions is ALL_ARGUMENTS and max(map(len, command)) > MAX_NAME_BYTES):
            return None
        return command[positions]

    def _look_up_key_positions(self, name: bytes) -> slice | None:
        for server in self._servers:
            try:
                (reply,) = server.run_once(0, [(b"COMMAND", b"INFO", name)])
            except Interrupted:
                continue
            if isinstance(reply, ErrorReply) or not reply or not reply[0]:
                continue
            flags, first, last, step = reply[0][2:6]
            if b"module" in flags:  # module commands can change undeclared keys
                return None
            if b"movablekeys" in flags:
                return ALL_ARGUMENTS
            return slice(first, last + 1 or None, step) if first else None
        return None
