"""Saves the tests of restored stores the 12 s in which no lock is granted."""

import tenure
from tenure._services.locks.restores import NOTICE_NAME

PAUSE_NAME = NOTICE_NAME + b":pause"


def end_pause_of_locks(store: tenure.KeyValue) -> None:
    """End the pause, if there is one, by freeing the internal lock that stands for it. `store` must have one group."""
    pause = store.lock(PAUSE_NAME)
    if (owner := pause.owner()) is not None:
        pause.revoke(owner.token, force=True)
