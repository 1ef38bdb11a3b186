"""A group of Raft cores whose test decides which messages arrive, and who is paused, restarted or wiped."""

import itertools

from tenure._core.lease import Lease
from tenure._dev.raft.changes import Change
from tenure._dev.raft.node import RawNode

from .members import MS, NOW, VOTERS


class Group:
    """Members with instant disks, led by member 1. Those in `absent` are paused, and messages to them are lost."""

    def __init__(self, founders=VOTERS, **options):
        self.founders, self.now, self.nonces = founders, NOW, itertools.count(1000)
        self.options = {"election_ticks": 10, "heartbeat_ticks": 1, "promise_ns": 50 * MS} | options
        self.hard_states = {}
        self.nodes, self.absent, self.lost = {}, set(), []
        self.loses = lambda message: False
        self.unapplied = {}  # for each member whose state machine is stalled, the entries that wait for it
        for id in founders:
            self.start_empty(id)
        self.tick(3)
        assert self[1].role == "StateLeader"

    def __getitem__(self, id):
        return self.nodes[id]

    def start_empty(self, id):
        self.hard_states.pop(id, None)
        self.start(id, [])

    def restart(self, id):
        """Restart a member that has no snapshot."""
        self.start(id, list(self[id].entries))

    def start(self, id, entries):
        stored = {"hard_state": self.hard_states.get(id), "entries": entries}
        self.nodes[id] = RawNode(
            id,
            voters=self.founders,
            found_by_all=True,
            nonce=next(self.nonces),
            now_ns=self.now,
            lease=Lease(),
            **stored,
            **self.options,
        )

    def apply(self, id, committed):
        for entry in committed:
            if entry.kind:
                self[id].apply_conf_change(entry, self.now)
            self[id].applied_to(entry.index, self.now)

    def deliver(self):
        while busy := [node for node in self.nodes.values() if node.has_ready()]:
            for node in busy:
                ready = node.ready()
                if ready.hard_state:
                    self.hard_states[node.id] = ready.hard_state
                node.appended(ready.number, self.now)
                if node.id in self.unapplied:
                    self.unapplied[node.id] += ready.committed
                else:
                    self.apply(node.id, ready.committed)
                for message in ready.messages + ready.after_append:
                    if message.to not in self.nodes or {node.id, message.to} & self.absent or self.loses(message):
                        self.lost.append(message)
                    else:
                        self[message.to].step(message, self.now)

    def tick(self, times):
        for _ in range(times):
            self.now += 10 * MS
            for id in sorted(self.nodes.keys() - self.absent):
                self[id].tick(self.now)
            self.deliver()

    def change(self, leader, kind, *ids):
        assert self[leader].propose_conf_change([Change(kind, id) for id in ids], self.now) is None
        self.deliver()

    def add_learner(self, id):
        self.start_empty(id)
        self.change(1, "l", id)
        self.tick(1)

    def compact(self, id):
        self[id].note_snapshot(self[id].applied)
        self[id].compact(self[id].applied)

    def elect_another(self):
        self.tick(60)
        (leader,) = (id for id in self.nodes.keys() - self.absent if self[id].role == "StateLeader")
        return leader
