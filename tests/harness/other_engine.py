"""An engine that implements only `LeaseProvider`, as an adapter to another Raft library would."""


class OtherEngine:
    """Hides a member's own lease, and counts its quorum reads."""

    def __init__(self, inner):
        self.inner, self.rounds = inner, 0
        self.lease_duration_ns = inner.lease_duration_ns
        for name in ("state_machine", "propose", "status", "close", "register_leader_loss_callback"):
            setattr(self, name, getattr(inner, name))
        self.aio = OtherAsyncEngine(self)

    state = property(lambda self: self.inner.state)
    applied_index = property(lambda self: self.inner.applied_index)

    def linearizable_read(self, *, timeout=None):
        self.rounds += 1
        return self.inner.linearizable_read(timeout=timeout)


class OtherAsyncEngine:
    def __init__(self, outer):
        self.outer, self.propose = outer, outer.inner.aio.propose

    async def linearizable_read(self, *, timeout=None):  # noqa: ASYNC109
        self.outer.rounds += 1
        return await self.outer.inner.aio.linearizable_read(timeout=timeout)
