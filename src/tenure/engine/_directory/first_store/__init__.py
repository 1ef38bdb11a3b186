"""Offline conversion of data directories written by tenure's first release. The entry point is in `upgrade.py`.

That release's store (the "legacy store") logged commands, which every member executed, whereas the current store logs
their effects. The conversion therefore replays each old command and replaces it with its effects. It needs only the
member's own snapshot and log. Members are converted independently, and end up with the same entries, indexes and terms.

    commands.py      parses old entries
    state.py         the legacy store, which returns the effects of a command
    effects.py       encodes effects and snapshots for the current store
    source.py        reads an old directory's identity, log and snapshot
    translation.py   translates the log
    upgrade.py       builds the new directory and swaps it in
"""

from tenure.engine._directory.first_store.upgrade import KEPT, Upgraded, is_first, pending, upgrade

__all__ = ["KEPT", "Upgraded", "is_first", "pending", "upgrade"]
