"""Runs rounds of scenarios against a three-member cluster.

Each scenario starts with an empty database 0. Afterwards its keys are compared and moved to an archive database, where
they use up memory, may be evicted, and must survive the restart at the end of the round.
"""

import contextlib
import random
import socket
import threading
from collections import Counter, defaultdict

from tests.harness.dynamo import Database
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire

import tenure
from tenure.adapters.space import StoreSpace
from tenure.errors import StoreFull

from .calls import CALLS
from .drawing import Sizes
from .items import Items, create_table
from .pair import Full, Pair, ScriptEnded, ask_all, check_equal, contents
from .scene import Scene
from .templates import CONNECTIONS, FLUSH

ARCHIVE = 9
CACHED = 15  # the default database of `store.cached`
ITEMS = "DynamoDB"
ARCHIVED_KEYS = 50  # per scenario


def wire_to(store) -> Wire:
    return Wire(int(store.engine.redis_address.rpartition(":")[2]))


@contextlib.contextmanager
def listening(store, commands):
    """Subscribe with `commands` so that the member generates notifications, and discard them."""

    def discard():
        while wire.socket.recv(1 << 20):
            pass

    with wire_to(store) as wire:
        wire.run(commands)
        wire.socket.settimeout(None)
        (reader := threading.Thread(target=discard)).start()
        try:
            yield
        finally:
            wire.socket.shutdown(socket.SHUT_RD)
            reader.join()


class Walk:
    """Runs the scenarios. Each is written to `log` first, because a crash would also kill this process."""

    def __init__(self, cluster, redis_port, log) -> None:
        self.cluster, self.redis_port, self.log = cluster, redis_port, log
        self.counts = Counter()
        self.drawn = defaultdict(set)
        self.expected_items = Database()
        create_table(self.expected_items, with_stream=False)
        with contextlib.closing(Database(StoreSpace(cluster.leader.coordinator))) as database:
            # Without a server nothing trims the stream, so it would fill a store with a memory limit.
            create_table(database, with_stream=cluster.leader.engine.config.max_memory_bytes is None)

    def close(self) -> None:
        self.expected_items.close()

    def round(self, seed: str, scenes: list, *, with_events: bool) -> None:
        rng, leader = random.Random(seed), self.cluster.leader
        self.stores = [leader, self.cluster.followers[0]]
        term, snapshot_at = leader.engine.status().term, rng.randrange(len(scenes))
        with contextlib.ExitStack() as stack:
            self.wires = [stack.enter_context(wire_to(store)) for store in self.stores]
            self.theirs = stack.enter_context(Wire(self.redis_port))
            self.client = stack.enter_context(tenure.connect(leader.engine.redis_address, timeout=HANG_S))
            self.theirs.run("FLUSHALL; FUNCTION FLUSH")
            self.play(f"{seed}/flush", FLUSH)
            if not leader.engine.config.evictable_databases:  # `cached` would make its own database evictable
                assert self.wires[0].call("TENURE.EVICTABLE", CACHED, "NO") == Status(b"OK")
            self.wires[0].call("CONFIG", "SET", "notify-keyspace-events", "KEA" * with_events)
            for commands in ("HELLO 3; CLIENT TRACKING ON BCAST; PSUBSCRIBE *", "MONITOR") * with_events:
                stack.enter_context(listening(self.stores[1], commands))
            for number, scene in enumerate(rng.sample(scenes, len(scenes))):
                self.play(f"{seed}/{number}", scene)
                if number == snapshot_at:
                    leader.engine.take_snapshot()
        assert leader.engine.status().term == term, "the group has lost its leader"
        self.restart_leader()

    def play(self, seed: str, scene) -> None:
        sizes = Sizes(seed)
        name = f"scene {seed}: {getattr(scene, '__name__', scene)} with {sizes.count} of {sizes.usual}"
        print(name, file=self.log, flush=True)
        try:
            if scene == ITEMS:
                self.play_items(sizes)
            elif scene in CALLS:
                self.play_calls(sizes, scene)
            else:
                self.play_commands(sizes, scene)
            self.check_members()
            self.archive()
        except Exception as error:
            error.add_note(name)
            raise
        self.counts["scenes"] += 1
        for role, lengths in sizes.drawn.items():
            self.drawn[role] |= lengths

    @contextlib.contextmanager
    def until_refused(self):
        """End the scenario if a request is rejected. The caller then checks that the request had no effect."""
        try:
            yield
        except ScriptEnded:
            self.counts["scripts ended"] += 1
        except Full, StoreFull:
            self.counts["refused"] += 1
            with wire_to(self.stores[0]) as wire:
                wire.call("SELECT", ARCHIVE)
                wire.call("DEL", "", *wire.call("KEYS", "*")[::3])

    def play_commands(self, sizes, template) -> None:
        member = sizes.randrange(2)
        with self.until_refused(), contextlib.ExitStack() as stack:
            wires = self.wires[member], self.theirs
            if template in CONNECTIONS:
                wires = stack.enter_context(wire_to(self.stores[member])), stack.enter_context(Wire(self.redis_port))
            pair = Pair(*wires, sizes, leader=self.wires[0])
            pair.play(Scene(sizes, pair), template)
        check_equal(contents(self.wires[1 - member]), contents(self.theirs), "the keys")

    def play_calls(self, sizes, function) -> None:
        model = {}
        with self.until_refused():
            function(sizes.choice([*self.stores, self.client]), sizes, model)
        found = [pair for pair in self.stores[1].items() if not pair[0].startswith(b"tenure:")]
        check_equal(found, sorted(model.items()), "the keys")

    def play_items(self, sizes) -> None:
        with contextlib.closing(Database(StoreSpace(sizes.choice(self.stores).coordinator))) as database:
            items = Items(sizes, database, self.expected_items)
            with self.until_refused():
                items.write()
            with self.until_refused():
                items.compare_and_thin_out()

    def archive(self) -> None:
        moves = [("MOVE", key, ARCHIVE) for key in self.wires[0].call("KEYS", "*")[:ARCHIVED_KEYS]]
        clearing = [
            ("SELECT", 1),
            ("FLUSHDB",),
            ("SELECT", 0),
            ("FLUSHDB",),
            ("FUNCTION", "FLUSH"),
            ("SCRIPT", "FLUSH"),
        ]
        ask_all(self.wires[0], moves + clearing)
        ask_all(self.theirs, clearing)

    def check_members(self) -> None:
        def are_equal() -> bool:
            for engine in self.cluster.engines.values():
                engine.linearizable_read()
            return len({engine.state_machine.state_hash for engine in self.cluster.engines.values()}) == 1

        wait_until(are_equal)

    def restart_leader(self) -> None:
        """Restart the leader and compare its keys directly, because the state hash can miss later corruption."""
        id = self.cluster.leader_id()
        with wire_to(self.cluster.stores[id]) as wire:
            self.counts["evicted"] += int(wire.call("INFO", "stats").partition(b"evicted_keys:")[2].split()[0])
            limit = wire.run(f"CONFIG GET maxmemory; CONFIG SET maxmemory 0; SELECT {ARCHIVE}")[0]
            before = contents(wire)
        self.cluster.stop(id)
        self.cluster.start(id)
        self.check_members()
        with wire_to(self.cluster.stores[id]) as wire:
            wire.call("SELECT", ARCHIVE)
            check_equal(contents(wire), before, "after a restart")
            wire.call("CONFIG", "SET", *limit)
        self.counts["restarted keys"] += len(before)
