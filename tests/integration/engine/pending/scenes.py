"""Three members with calls of every kind pending on two of them. Member 1 leads, and member 3 is the witness."""

import contextlib
import threading
from dataclasses import replace
from functools import partial

from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until

import tenure
from tenure._store.machine import KeyValueMachine
from tenure.store import Store

from .calls import (
    LONG_S,
    SCRIPT,
    Acquisition,
    Awaited,
    Call,
    Counts,
    LearnerAddition,
    Notification,
    Pop,
    Reads,
    RedisClient,
    Writes,
    acquire,
    increment_in_transaction,
    make_backup,
    watch_go,
)

LEADER, FOLLOWER, WITNESS = 1, 2, 3
CONFIG = replace(SHORT_PROMISES, call_timeout_s=LONG_S, shutdown_timeout_s=2.0, snapshot_every=50)


class SharedCluster(LocalCluster):
    """Runs each member behind a shared store, which makes its calls through the member's socket, as a worker does."""

    def __init__(self, **how):
        self.shared = {}
        super().__init__(3, **how)

    def start(self, id):
        self.shared[id] = tenure.open(
            self.directory / str(id),
            cluster=CLUSTER_ID,
            member_id=id,
            members=self.network.seen_from(id, self.addresses),
            redis="127.0.0.1:0",
            config=self.config,
            shared=True,
            keeper=False,
        )
        self.engines[id] = engine = self.shared[id]._backend.link()._holder.tenant.engine
        self.machines[id], self.stores[id] = engine.state_machine, Store(engine)
        return engine

    def stop(self, id, *, graceful=True):
        self.shared.pop(id).close(graceful=graceful)
        super().stop(id, graceful=graceful)


class Scene:
    """The part that is the same for every state machine. Use it as a context manager.

    Attributes:
        victim: the id of the member whose state changes.
        healthy: the id of the other member that has calls.
        calls: all calls that were started.
        stop: ends the calls that repeat.
    """

    def __init__(self, directory, victim):
        self.victim, self.healthy = victim, LEADER + FOLLOWER - victim
        self.calls, self.stop = [], threading.Event()
        with contextlib.ExitStack() as self._stack:
            self._stack.callback(lambda: wait_until(lambda: all(call.has_ended for call in self.calls)))
            self._stack.enter_context(long_time_limits())
            self.network = self._stack.enter_context(Network())
            self.cluster = self._stack.enter_context(self.open_cluster(directory))
            self._stack.callback(self.stop.set)
            self.engines = dict(self.cluster.engines)
            self._stack = self._stack.pop_all()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stack.close()

    def start_calls(self):
        """Start the calls, and wait until each is blocked or has succeeded once."""
        self.ticks = self.add(Writes, "ticks", None, self.increment, self.stop)
        for id in (LEADER, FOLLOWER):
            self.start_calls_on(id)
            self.add(Reads, "quorum read", id, partial(self.read_by_quorum, id), self.ticks, self.stop)
        self.wait_for_progress()

    def start_operations(self):
        """Start the calls of an operator. They end quickly unless the victim is cut off."""
        engine = self.engines[self.victim]
        if isinstance(engine.state_machine, KeyValueMachine):
            for id in (LEADER, FOLLOWER):
                self.add(Call, "backup", id, partial(make_backup, self.engines[id]))
        if self.victim == LEADER:
            address = free_addresses([4])[4]
            self.add(LearnerAddition, "new learner", LEADER, partial(engine.add_learner, 4, address))

    def start_transfer(self):
        self.add(Call, "transfer", LEADER, partial(self.engines[LEADER].transfer_leadership, WITNESS))

    def add(self, kind, name, member, *arguments):
        """Start a call. `member` is None if the call can be served by a member that stays healthy."""
        self.calls.append(kind(name if member is None else f"{name} on {member}", member == self.victim, *arguments))
        return self.calls[-1]

    def wait_for_progress(self):
        """Wait until each series of writes has ended, or has had another write acknowledged."""
        before = {call: call.acknowledged for call in self.calls if isinstance(call, Writes)}
        self.wait_for(lambda call: call.has_ended or call not in before or call.acknowledged > before[call])

    def wait_for(self, condition):
        """Wait until `condition` is true for every call."""
        __tracebackhide__ = True
        try:
            wait_until(lambda: all(map(condition, self.calls)))
        except AssertionError as error:
            raise AssertionError(f"still waiting for {[one for one in self.calls if not condition(one)]}") from error

    def note_stop(self):
        """Called once the victim has stopped."""

    def has_learner(self, id):
        self.engines[WITNESS].linearizable_read()
        return id in self.engines[WITNESS].configuration().learners

    def read_by_quorum(self, id, key):
        self.engines[id].linearizable_read()
        return self.count(key)


class StoreScene(Scene):
    def open_cluster(self, directory):
        return SharedCluster(config=CONFIG, directory=directory, network=self.network)

    @property
    def store(self):
        return self.cluster.stores[WITNESS]

    def increment(self, key):
        return self.store.increment(key)

    def count(self, key):
        return int(self.store.get(key, b"0"))

    def write_padding(self):
        self.store["padding"] = bytes(200_000)

    def redis(self, *arguments):
        with RedisClient(self.engines[WITNESS]) as client:
            return client.ask(*arguments)

    def start_calls(self):
        self._held = []
        super().start_calls()
        blocked = sum(word in call.name.split() for call in self.calls for word in ("lock", "BLPOP", "XREAD"))
        wait_until(lambda: self.engines[LEADER].status().counters["waiting"] >= blocked, "the leader has every waiter")

    def start_calls_on(self, id):
        addresses = [self.engines[one].redis_address for one in (id, LEADER + FOLLOWER - id, WITNESS)]
        remote = self._stack.enter_context(tenure.connect(addresses, timeout=LONG_S))
        self._start_store_calls("blocking", id, self.cluster.stores[id])
        self._start_store_calls("awaited", id, Awaited(self.cluster.stores[id].aio))
        self._start_store_calls("worker's", id, self.cluster.shared[id])
        self._start_store_calls(f"client {id}'s", None, remote)
        self._start_redis_calls(id)

    def _start_store_calls(self, way, id, store):
        self.add(Writes, f"{way} write", id, store.increment, self.stop)
        self.add(Writes, f"{way} transaction", id, partial(increment_in_transaction, store), self.stop)
        self.add(Reads, f"{way} read", id, store.get, self.ticks, self.stop)
        self.add(Notification, f"{way} watch", id, partial(watch_go, store), b"1")
        for name in (f"{way} lock", f"{way} semaphore"):
            whole_name = name if id is None else f"{name} on {id}"
            self._held.append(acquire(self.store, whole_name))
            self.add(Acquisition, name, id, partial(acquire, store, whole_name))

    def _start_redis_calls(self, id):
        def new_client(*commands):
            client = self._stack.enter_context(RedisClient(self.engines[id]))
            self._stack.callback(client.hang_up)
            for command in commands:
                client.ask(*command.split())
            return client.ask

        def increment_and_wait(ask, key):
            count = ask("INCR", key)
            with contextlib.suppress(tenure.TenureError):  # the next INCR fails too
                assert ask("WAIT", 1, 0) >= 1
            return count

        self.add(Writes, "INCR", id, partial(new_client(), "INCR"), self.stop)
        self.add(Writes, "WAIT", id, partial(increment_and_wait, new_client()), self.stop)
        self.add(Writes, "EVAL", id, partial(new_client(), "EVAL", SCRIPT, 1), self.stop)
        self.add(Reads, "GET", id, partial(new_client(), "GET"), self.ticks, self.stop)
        self.add(Pop, "BLPOP", id, partial(new_client(), "BLPOP", f"BLPOP on {id}", 0))
        entry = [[b"stream", [[b"1-1", [b"field", b"value"]]]]]
        self.add(Notification, "XREAD", id, partial(new_client(), "XREAD", "BLOCK", 0, "STREAMS", "stream", 0), entry)
        self.add(Notification, "SUBSCRIBE", id, new_client("SUBSCRIBE news"), [b"message", b"news", b"hello"])
        tracking = new_client("HELLO 3", "CLIENT TRACKING ON", "GET go")
        self.add(Notification, "tracking", id, lambda: tracking()[0], b"invalidate")

    def note_stop(self):
        """A worker's watch gives another process `call_timeout_s` to reopen the member. None will, so do not wait."""
        if self.victim in self.cluster.shared:
            self.cluster.shared[self.victim]._backend.link().handshake["call_timeout_s"] = 1.0

    def release(self):
        """Provide everything that the blocked calls are waiting for."""
        for held in self._held:
            held.release()
        self.increment("go")
        self.redis("XADD", "stream", "1-1", "field", "value")
        self.redis("PUBLISH", "news", "hello")
        for id in (LEADER, FOLLOWER):
            self.redis("RPUSH", f"BLPOP on {id}", "job")


class ClassScene(Scene):
    def open_cluster(self, directory):
        return LocalCluster(3, machine=Counts, config=CONFIG, directory=directory, network=self.network)

    def increment(self, key):
        return self.cluster.replicas[WITNESS].call(Counts.add, key)

    def count(self, key):
        return self.cluster.replicas[WITNESS].read(lambda state: state.counts.get(key, 0))

    def write_padding(self):
        self.increment("x" * 200_000)

    def start_calls_on(self, id):
        replica = self.cluster.replicas[id]
        for way, calls in (("blocking", replica), ("awaited", Awaited(replica.aio))):

            def read(key, calls=calls):
                return calls.read(lambda state: state.counts.get(key))

            self.add(Writes, f"{way} call", id, partial(calls.call, Counts.add), self.stop)
            self.add(Reads, f"{way} read", id, read, self.ticks, self.stop)
            wait_for = partial(calls.wait_for, lambda state: state.counts.get("go"), timeout=LONG_S)
            self.add(Notification, f"{way} wait_for", id, wait_for, 1)

    def release(self):
        self.increment("go")
