"""`MemoryStore`: the store that `tenure.open` returns for `memory://`."""

from tenure._memory.backend import MemoryBackend, PlainGroup
from tenure._process.fork_gate import get_logger
from tenure._process.forks import PerProcess
from tenure.store import WithoutMember

logger = get_logger("tenure")

NOT_PERSISTENT_WARNING = (
    "the store is memory://, so its data is lost when this process exits, and no keys, locks or limits are shared with "
    "other processes. In production, set TENURE_URL to a directory, a tenure:// URL or a PostgreSQL URL"
)
NO_MEMBER_ERROR = "a store at memory:// has no `{}`, since it has no members"


def new_group() -> PlainGroup:
    logger.warning(NOT_PERSISTENT_WARNING)
    return PlainGroup()


own_group = PerProcess(new_group).get


class MemoryStore(WithoutMember):
    """A store that keeps its data in memory. All instances in a process share the same data.

    A forked child starts with an empty store, and logs its own warning that the data is not persisted.
    """

    _no_member = NO_MEMBER_ERROR

    def __init__(self) -> None:
        own_group()
        self._take_ownership(MemoryBackend(own_group))

    def __repr__(self) -> str:
        return "<Store: memory://>"
