"""The state machine. Every member applies the same commands in the same order, so all have the same accounts."""

import json
from collections.abc import Iterable, Sequence

from tenure.engine import Command
from tenure.errors import Refused


class Bank:
    """Balances in cents. A command is `[payer, payee, cents]`, and a deposit has no payer."""

    def __init__(self) -> None:
        self.balances: dict[str, int] = {}

    def apply(self, batch: Sequence[Command]) -> list[bytes]:
        """Answer each command with the payee's new balance."""
        return [b"%d" % self._move(*json.loads(command.data)) for command in batch]

    def _move(self, payer: str | None, payee: str, cents: int) -> int:
        if payer is not None:
            # A refusal must come before the first change.
            if payee not in self.balances:
                raise Refused(f"{payee} has no account")
            if self.balances.get(payer, 0) < cents:
                raise Refused(f"{payer} has less than {cents} cents")
            self.balances[payer] -= cents
        self.balances[payee] = self.balances.get(payee, 0) + cents
        return self.balances[payee]

    def snapshot(self) -> list[bytes]:
        """Return the whole state, so that the log can be compacted."""
        return [json.dumps(self.balances).encode()]

    def restore(self, pieces: Iterable[bytes]) -> None:
        """Replace the whole state."""
        self.balances = json.loads(b"".join(pieces))
