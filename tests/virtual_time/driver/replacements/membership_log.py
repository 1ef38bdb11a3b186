"""Follows the group's membership, and its replacements, in what the members log."""

import collections
import logging
from collections.abc import Callable

from tests.virtual_time.driver import world


class MembershipLog(logging.Handler):
    """The newest membership that any member has applied.

    Attributes:
        voter_since: the index at which each id first became a voter.
        predecessors: maps each successor to the voter that it was added for.
        replacements_by_process: how many replacements each process has begun, by node and process number.
    """

    def __init__(self, founders: list[int], on_change: Callable[[set[int], set[int]], None]) -> None:
        """`on_change` receives the ids that have just gained their vote, and those that have lost it."""
        super().__init__()
        self._on_change = on_change
        self.index = 1
        self.voters = founders
        self.learners: list[int] = []
        self.is_joint = False
        self.voter_since = dict.fromkeys(founders, 1)
        self.predecessors: dict[int, int] = {}
        self.replacements_by_process = collections.Counter()
        logging.getLogger().addHandler(self)

    def handle(self, record: logging.LogRecord) -> None:  # unlike `emit`, this runs without the handler's lock
        event = getattr(record, "event", None)
        if event == "members" and record.index > self.index:
            _, self.index, voters, outgoing, self.learners = record.args
            promoted, removed = set(voters) - set(self.voters), set(self.voters) - set(voters)
            self.voters = voters
            self.is_joint = bool(outgoing)
            for id in promoted:
                self.voter_since.setdefault(id, self.index)
            self._on_change(promoted, removed)
        elif event == "replacing":
            node = world.current_node()
            self.predecessors[record.member] = record.replaced
            self.replacements_by_process[node, world.nodes[node].process] += 1
