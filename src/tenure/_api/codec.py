"""The encoders of requests and answers: the compiled ones if they are installed, else those of `codec_python`.

Code that `tenure.connect` runs imports compiled modules only through this one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tenure._installation import has_compiled_core

if TYPE_CHECKING or has_compiled_core():
    from tenure._redis.codec import ReplyError, decode, encode
    from tenure._store import deduplication, locks, transaction
    from tenure._store.reads.json_reads import JsonReads
    from tenure._store.reads.lease_reads import LeaseReads
    from tenure._store.reads.limit_shortcut import LimitShortcut, Tally
    from tenure._store.reads.settings_reads import SettingsCell, SettingsReads, read_from
    from tenure._store.views import watching
    from tenure._store.views.held_state import Snapshot as pin  # noqa: N813 - it is only called
    from tenure._store.views.reading import UNDECIDED
else:
    from tenure._api.codec_python import (
        UNDECIDED,
        JsonReads,
        LeaseReads,
        LimitShortcut,
        ReplyError,
        SettingsCell,
        SettingsReads,
        Tally,
        decode,
        deduplication,
        encode,
        locks,
        pin,
        read_from,
        transaction,
        watching,
    )

__all__ = [
    "UNDECIDED",
    "JsonReads",
    "LeaseReads",
    "LimitShortcut",
    "ReplyError",
    "SettingsCell",
    "SettingsReads",
    "Tally",
    "decode",
    "deduplication",
    "encode",
    "locks",
    "pin",
    "read_from",
    "transaction",
    "watching",
]
