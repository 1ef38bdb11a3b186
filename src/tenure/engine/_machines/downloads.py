"""Fetches a copy of another member's replicated object, one part at a time."""

import pickle

from tenure._process.backoff import Backoff
from tenure._process.clock import monotonic_s
from tenure.engine._machines.checkpoints import Checkpoint
lazy from tenure.engine._machines.messages import Fetch, Part, Peers

POLL_S = 0.02  # how soon to ask again while the donor prepares its copy
FIRST_RESEND_S, MAX_RESEND_S = 1.0, 8.0
FIRST_ANSWER_S = 10.0
SILENCE_S = 60.0  # a donor is silent while it pickles its state
STANDSTILL_S = 600.0  # how long a donor may go on answering that its copy is not ready


class Download:
    """One attempt to get a donor's state. Used by the apply thread.

    Attributes:
        donor: the member that is asked.
        copy: the state, once all of it has arrived.
        lineage: that of the donor's state.
    """

    def __init__(self, peers: Peers, donor: int, fetch: Fetch) -> None:
        self._peers, self.donor, self._fetch = peers, donor, fetch
        self._parts: list[bytes] = []
        self._resends = Backoff(FIRST_RESEND_S, MAX_RESEND_S)
        self._heard_by_s, self._progress_by_s = monotonic_s() + FIRST_ANSWER_S, monotonic_s() + STANDSTILL_S
        self.copy: Checkpoint | None = None
        self.lineage = 0
        self._ask()

    @property
    def has_timed_out(self) -> bool:
        """Whether the donor has stopped answering, or makes no progress."""
        return self.copy is None and monotonic_s() > min(self._heard_by_s, self._progress_by_s)

    def _ask(self) -> None:
        self._peers.send(self.donor, self._fetch)
        self._ask_s = monotonic_s() + self._resends.next_s()

    def step(self) -> None:
        """Repeat the request if that is due."""
        if self.copy is None and monotonic_s() >= self._ask_s:
            self._ask()

    def on_wait(self) -> None:
        """Handle the donor's answer that its copy is not ready."""
        self._resends.reset()
        self._ask_s, self._heard_by_s = monotonic_s() + POLL_S, monotonic_s() + SILENCE_S

    def on_part(self, part: Part) -> None:
        """Add a part, unless it is a duplicate or answers an earlier download."""
        fetch = self._fetch
        is_same_copy = part.copy == fetch.copy
        if part.last_index < fetch.min_index or part.offset != (fetch.offset if is_same_copy else 0) or self.copy:
            return
        if not is_same_copy:
            self._parts.clear()
        self._parts.append(part.data)
        self.lineage = part.lineage
        self._fetch = fetch._replace(copy=part.copy, offset=part.offset + len(part.data))
        if self._fetch.offset == part.size:
            self.copy, self._parts = Checkpoint(part.last_index, pickle.loads(b"".join(self._parts))), []
            return
        self._heard_by_s, self._progress_by_s = monotonic_s() + SILENCE_S, monotonic_s() + STANDSTILL_S
        self._resends.reset()
        self._ask()
