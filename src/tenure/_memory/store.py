"""`MemoryStore`: what `tenure.open` returns for `memory://`."""

from __future__ import annotations

from tenure._memory.backend import MemoryBackend, PlainGroup
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure.store import WithoutMember

__all__ = ["MemoryStore"]

logger = get_logger("tenure")

KEEPS_NOTHING = (
    "the store is memory://, so it keeps nothing when this process ends, and shares no key, lock or limit with "
    "other processes. In production, set TENURE_URL to a directory, to members or to PostgreSQL"
)
NO_MEMBER = "a store at memory:// has no `{}`, since it has no members"


def new_group() -> PlainGroup:
    logger.warning(KEEPS_NOTHING)
    return PlainGroup()


own_group = PerProcess(new_group).get


class MemoryStore(WithoutMember):
    """All of them in a process have the same data. A forked child begins with none, and logs the warning again."""

    _no_member = NO_MEMBER

    def __init__(self) -> None:
        own_group()
        self._own(MemoryBackend(own_group))

    def __repr__(self) -> str:
        return "<Store: memory://>"
