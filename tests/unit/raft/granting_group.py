"""A group of three cores whose leader grants leases to its followers."""

from tenure._core.lease import Lease
from tenure._dev.raft.node import HardState

from .members import MS, NOW, VOTERS, flush, member

SECOND = 1000 * MS
TICK = 10 * MS
GRANT = 300 * MS
GROUP = 99


class Group:
    """Three members with one clock, perfect disks and instant messages. Member 1 leads."""

    def __init__(self, **options):
        self.now = NOW
        self.options = options
        self.nodes = {id: self.started(id) for id in VOTERS}
        self.cut = set()  # members that neither send nor receive
        self.sent = []
        self.leader = self.nodes[1]
        self.leader.campaign(self.now)
        self.run(200 * MS)
        assert self.leader.lease.valid_at(self.now)

    def started(self, id, nonce=None, hard_state=None, **more):
        options = {"election_ticks": 100, "heartbeat_ticks": 10, "promise_ns": 990 * MS, "grant_ns": GRANT}
        return member(
            id,
            lease=Lease(),
            now_ns=self.now,
            found_by_all=True,
            nonce=nonce or 70 + id,
            hard_state=hard_state or HardState(term=1, group_nonce=GROUP),
            **options | self.options | more,
        )

    def settle(self):
        while messages := [one for node in self.nodes.values() for one in flush(node, self.now)]:
            self.sent += messages
            for one in messages:
                if not self.cut & {one.from_, one.to}:
                    self.nodes[one.to].step(one, self.now)

    def run(self, duration):
        self.settle()
        for _ in range(duration // TICK):
            self.now += TICK
            for node in self.nodes.values():
                node.tick(self.now)
            self.settle()

    def grant_to(self, id, for_ns=3600 * SECOND):
        self.nodes[id].want_grants(for_ns, self.now)
        self.until(lambda: self.holds(id))

    def holds(self, id):
        return self.nodes[id].grant.valid_at(self.now)

    def write(self):
        index = self.leader.propose(b"write", self.now)
        self.settle()
        return index

    def until(self, condition):
        """Run until `condition` holds. Return the elapsed time."""
        begun = self.now
        while not condition():
            assert self.now - begun < 120 * SECOND
            self.run(TICK)
        return self.now - begun

    def last(self, type):
        return next(one for one in reversed(self.sent) if one.type == type)

    def types(self):
        return {one.type for one in self.sent}
