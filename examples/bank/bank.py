"""The replicated class. Every member runs the same commands in the same order, so all have the same accounts."""

from tenure.errors import Refused
from tenure.replicated import command


class Declined(Refused):
    """Raised when the bank rejects a transfer."""


class Bank:
    """Holds account balances, in cents."""

    def __init__(self) -> None:
        self.balances: dict[str, int] = {}

    @command
    def deposit(self, payee: str, cents: int) -> int:
        """Pay money in, and return the new balance. The first deposit opens the account."""
        self.balances[payee] = self.balances.get(payee, 0) + cents
        return self.balances[payee]

    @command
    def transfer(self, payer: str, payee: str, cents: int) -> int:
        """Move money, and return the payee's new balance."""
        # Validate before changing any state.
        if payee not in self.balances:
            raise Declined(f"{payee} has no account")
        if self.balances.get(payer, 0) < cents:
            raise Declined(f"{payer} has less than {cents} cents")
        self.balances[payer] -= cents
        return self.deposit(payee, cents)
