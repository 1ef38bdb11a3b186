"""A reimplementation of the legacy store that executes a command and returns the equivalent effects.

A command's timestamp is `max(proposed timestamp, previous timestamp + 1)`, and serves as the current time in expiry
checks. An expired key counts as absent, but stays until a command removes it.
"""

import struct
lazy from collections.abc import Iterator

from tenure.engine._directory.first_store.commands import Command, Flag, Opcode, parse
from tenure.engine._directory.first_store.effects import Effects

DUMP_HEAD = struct.Struct("<8sIIQQQQ")  # name, version, zero, timestamp, ceiling, key count, hash
DUMP_ITEM = struct.Struct("<IIqQ")  # key size, value size, expiry, timestamp
DUMP_NAME, DUMP_VERSION = b"TENUREKV", 1
COUNTER_BITS = 16
LEAST, MOST = -(1 << 63), (1 << 63) - 1
MAX_APPENDED_BYTES = 4 << 20
MAX_DIGITS = 19


def is_dump(state: bytes) -> bool:
    """Whether a snapshot starts with the legacy store's magic bytes."""
    return state[: len(DUMP_NAME)] == DUMP_NAME


class FirstStore:
    """The legacy store's state as of a given log entry."""

    def __init__(self) -> None:
        self.items: dict[bytes, tuple[bytes, int]] = {}  # key -> (value, expiry time in ms or 0 for none)
        self.timestamp = 0  # the last command's timestamp, or 0 before the first command
        self.ceiling = 0  # the highest timestamp that a read may have used
        self.effects = Effects()

    @property
    def now_ms(self) -> int:
        """The time of the last command."""
        return self.timestamp >> COUNTER_BITS

    @property
    def time_ms(self) -> int:
        """The latest time that an expiry check may have used. The converted store's clock starts at this time."""
        return max(self.timestamp, self.ceiling) >> COUNTER_BITS

    def load(self, state: bytes) -> None:
        """Load the state from a snapshot.

        Raises:
            ValueError: the snapshot is invalid or incomplete.
        """
        try:
            name, version, _, self.timestamp, self.ceiling, count, _ = DUMP_HEAD.unpack_from(state)
            if (name, version) != (DUMP_NAME, DUMP_VERSION):
                raise ValueError("the snapshot is not in the first release's format")
            at = DUMP_HEAD.size
            for _ in range(count):
                key_size, value_size, end, _ = DUMP_ITEM.unpack_from(state, at)
                middle = at + DUMP_ITEM.size + key_size
                self.items[state[at + DUMP_ITEM.size : middle]] = (state[middle : middle + value_size], end)
                at = middle + value_size
        except struct.error as error:
            raise ValueError(f"the snapshot is incomplete: {error}") from None
        if at != len(state) or len(self.items) != count:
            raise ValueError("the snapshot is incomplete")

    def contents(self) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield the key, value and expiry of every item."""
        return ((key, value, end) for key, (value, end) in self.items.items())

    def apply(self, data: bytes) -> bytes:
        """Execute a logged command and return its effects. A rejected command has no effects."""
        command = parse(data)
        if command is not None:
            self.timestamp = max(command.hint, self.timestamp + 1)
            self.carry_out(command)
        return self.effects.take()

    # ------------------------------------------------------------------------------------------------------ single keys

    def find(self, key: bytes) -> tuple[bytes, int] | None:
        """Return a key's value and expiry, as of the last command."""
        item = self.items.get(key)
        return None if item is None or 0 < item[1] <= self.now_ms else item

    def put(self, key: bytes, value: bytes, end: int) -> None:
        """Set a key, or delete it if the expiry has already passed."""
        if 0 < end <= self.now_ms:
            self.drop(key)
        else:
            self.items[key] = (value, end)
            self.effects.string(key, value, end)

    def drop(self, key: bytes) -> None:
        """Delete a key, whether or not it has expired."""
        if self.items.pop(key, None) is not None:
            self.effects.drop(key)

    # ------------------------------------------------------------------------------------------------------ commands

    def carry_out(self, command: Command) -> None:
        """Execute a command at the current timestamp."""
        match command.opcode:
            case Opcode.BATCH:
                for argument in command.arguments:
                    nested = parse(argument, inside=True)
                    assert nested is not None, "the batch was already validated"
                    self.carry_out(nested)
            case Opcode.SET | Opcode.CAS:
                self.set_conditionally(command)
            case Opcode.MSET | Opcode.GETSET:
                for key, value in zip(command.arguments[::2], command.arguments[1::2], strict=True):
                    self.put(key, value, 0)
            case Opcode.SETNX:
                if self.find(command.arguments[0]) is None:
                    self.put(command.arguments[0], command.arguments[1], 0)
            case Opcode.DEL | Opcode.GETDEL:
                for key in command.arguments:
                    self.drop(key)
            case Opcode.COLLECT:
                for key in command.arguments:
                    if self.find(key) is None:
                        self.drop(key)
            case Opcode.APPEND:
                self.append(*command.arguments)
            case Opcode.INCRBY:
                self.add(*command.arguments)
            case Opcode.EXPIREAT | Opcode.PERSIST:
                self.set_expiry(command)
            case Opcode.FLUSHALL:
                self.items.clear()
                self.effects.flush()
            case Opcode.CEILING:
                if command.instant <= MOST >> COUNTER_BITS:
                    self.ceiling = max(self.ceiling, command.instant << COUNTER_BITS | (1 << COUNTER_BITS) - 1)

    def set_conditionally(self, command: Command) -> None:
        """Execute SET or CAS. The key is set only if its current value meets the command's condition."""
        key, value, flags = command.arguments[0], command.arguments[-1], command.flags
        before = self.find(key)
        if command.opcode is Opcode.SET:
            allowed = not (flags & Flag.NX and before) and not (flags & Flag.XX and before is None)
        elif flags & Flag.ABSENT:
            allowed = before is None
        else:
            allowed = before is not None and before[0] == command.arguments[1]
        if allowed:
            self.put(key, value, before[1] if before and flags & Flag.KEEPTTL else command.instant)

    def append(self, key: bytes, tail: bytes) -> None:
        """Execute APPEND, with the legacy store's limit on value size."""
        before = self.find(key)
        if len(tail) + (len(before[0]) if before else 0) > MAX_APPENDED_BYTES:
            return
        if before is None:
            self.put(key, tail, 0)
        elif tail:
            self.items[key] = (before[0] + tail, before[1])
            self.effects.append(key, len(before[0]), tail)

    def add(self, key: bytes, delta: bytes) -> None:
        """Execute INCRBY. Does nothing if the value is not a number or would overflow."""
        before = self.find(key)
        value = 0 if before is None else parse_integer(before[0])
        if value is None:
            return
        total = value + int.from_bytes(delta, "little", signed=True)
        if LEAST <= total <= MOST:
            self.put(key, b"%d" % total, 0 if before is None else before[1])

    def set_expiry(self, command: Command) -> None:
        """Execute EXPIREAT or PERSIST. For PERSIST, the expiry time is 0."""
        key = command.arguments[0]
        before = self.find(key)
        if before is None or not may_change_expiry(command, before[1]):
            return
        if 0 < command.instant <= self.now_ms:
            self.drop(key)
        else:
            self.items[key] = (before[0], command.instant)
            self.effects.end(key, command.instant)


def may_change_expiry(command: Command, end: int) -> bool:
    """Whether the command's flags allow changing the key's expiry. `end` is the current expiry, or 0 for none."""
    if end == 0 and (command.opcode is Opcode.PERSIST or command.flags & Flag.ENDING):
        return False
    if command.flags & Flag.ENDLESS:
        return end == 0
    if command.flags & Flag.LATER:
        return end != 0 and command.instant > end
    if command.flags & Flag.EARLIER:
        return end == 0 or command.instant < end
    return True


def parse_integer(value: bytes) -> int | None:
    """Parse a 64-bit decimal integer without spaces or leading zeros. Returns None for anything else."""
    digits = value.removeprefix(b"-")
    if not digits.isdigit() or len(digits) > MAX_DIGITS or (digits[:1] == b"0" and value != b"0"):
        return None
    return number if LEAST <= (number := int(value)) <= MOST else None
