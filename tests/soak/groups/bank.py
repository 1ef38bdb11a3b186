"""The bank's keys. An account's value is its balance and the id of the transfer that wrote it.

Each transfer also replaces the account's receipt, a key that is named after that id. So transfers create and delete
keys, which listings must see together with the balances.
"""

lazy from collections.abc import Mapping

from tests.soak.groups.checker import OPENING

PREFIX = "bank/"
ACCOUNTS = [f"{PREFIX}account/{number}" for number in range(12)]
OPENING_BALANCE = 100


def value_of(balance: int, writer: str) -> bytes:
    return f"{balance} {writer}".encode()


def balance_in(value: bytes) -> int:
    return int(value.split()[0])


def writer_of(value: bytes) -> str:
    return value.split()[1].decode()


def receipt(account: str, writer: str) -> str:
    """Most receipts are in their account's group. Otherwise few transfers would have a group that they only read."""
    tag = account if ACCOUNTS.index(account) % 4 else writer
    return f"{account}/receipt/{{{tag}}}/{writer}"


def opening_items() -> dict[str, bytes]:
    accounts = dict.fromkeys(ACCOUNTS, value_of(OPENING_BALANCE, OPENING))
    return accounts | {receipt(account, OPENING): b"" for account in ACCOUNTS}


def audit(items: Mapping[str, bytes], *, has_receipts: bool) -> str | None:
    """Return what is wrong with a view of the whole bank, or None."""
    if missing := [account for account in ACCOUNTS if items.get(account) is None]:
        return f"accounts are missing: {missing}"
    if (total := sum(balance_in(items[account]) for account in ACCOUNTS)) != OPENING_BALANCE * len(ACCOUNTS):
        return f"the total is {total}: {items}"
    expected = {*ACCOUNTS, *(receipt(account, writer_of(items[account])) for account in ACCOUNTS)}
    if has_receipts and (wrong := expected ^ items.keys()):
        return f"these receipts are missing or left over: {wrong}"
    return None
