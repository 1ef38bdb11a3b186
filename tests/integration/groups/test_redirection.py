"""A member that cannot serve redirects its clients without reordering commands (hazard G12 of design 23)."""

import contextlib
import dataclasses
import os
import re
import sys
import time

import pytest
from tests.harness.group_commands import LONGEST, run
from tests.harness.network import Network
from tests.harness.node_packages import environment
from tests.harness.process_cluster import MemberProcess
from tests.harness.processes import PACKAGES, Process
from tests.harness.redirections import KEY, QUEUE, is_down, listed
from tests.harness.served_groups import ServedGroups
from tests.harness.speed import fast_enough, took_less
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, encode
from tests.integration.groups.maps import COUNTING, NODE_PACKAGES, has_node_package

from tenure.config import Config
from tenure.coordinator.sharded import slot_of

OK, QUEUED = Status(b"OK"), Status(b"QUEUED")
LEADER, LEARNER, OTHER = 1, 2, 3
ISLAND = dataclasses.replace(FAILOVER, tells_address=False, max_unit_bytes=1 << 16)
# A member whose group map does not mistake a stalled peer for a dead one.
PATIENT_MEMBER = f"""
from tenure.cli import main, served_group
served_group.MIN_ANSWER_TIMEOUT_S = {HANG_S}
main()
"""


class Island(ServedGroups):
    """Group 0 has a single voter, so its leader never changes, and a learner that can be isolated."""

    def __init__(self, folder, network, io_threads):
        super().__init__(folder, (2, 1), config=ISLAND)
        self.network = network
        self.moved = Error(f"MOVED {slot_of(KEY)} {self.address(LEADER, 'redis')}".encode())
        peers = {id: self.address(id, "peer") for id in self.groups[0]}
        for id in peers:
            self.changes = {other: {"peer": address} for other, address in network.seen_from(id, peers).items()}
            self.changes[LEARNER]["learner"] = True
            self.arguments[id][0] = str(self.write(folder / f"{id}.toml"))
        self.arguments[LEARNER] += ["--io-threads", str(io_threads)]

    def launch(self, id):
        command = [sys.executable, "-c", PATIENT_MEMBER, "serve", *self.arguments[id], "--until-input-ends"]
        return MemberProcess(command, log=self.log(id), env=os.environ | {"PYTHONPATH": str(PACKAGES)})

    def cut(self):
        self.network.cut((LEADER, LEARNER), (LEARNER, LEADER))

    def lose_leader(self):
        """Kill the leader. After its restart, the learner can reach it only for group map probes."""
        self.cut()
        self.kill(LEADER)
        self.network.drop((LEARNER, LEADER))
        wait_until(lambda: self.leaders_seen_by(LEARNER)[0] is None, "the map has lost the leader")
        wait_until(lambda: not self.status(LEARNER)["peers"][0]["connected"], "the link is down")

    def wait_until_redirecting(self):
        with self.wire(LEARNER) as wire:
            wait_until(lambda: wire.call("GET", KEY) == self.moved, "the learner redirects")

    def heal(self):
        def serves():
            with self.wire(LEARNER) as wire:
                return wire.call("SET", "{b}probe", 1) == OK

        self.network.heal()
        wait_until(serves, "the learner serves")


@pytest.fixture(scope="module", params=[0, 2], ids="{} threads".format)
def served(tmp_path_factory, request):
    with Network() as network, Island(tmp_path_factory.mktemp("island"), network, request.param) as shop:
        yield shop


@pytest.fixture
def island(served):
    served.heal()
    with served.wire(LEADER) as wire:
        wire.call("FLUSHALL")
    return served


def test_g12_isolated_member_redirects_clients_and_leaves_the_slot_map(island):
    wait_until(lambda: listed(island, OTHER) == [LEADER, LEARNER])
    island.cut()
    island.wait_until_redirecting()
    for id in island.members:
        wait_until(lambda id=id: listed(island, id) == [LEADER], f"member {id} lists only the leader")
    with island.wire(LEARNER) as wire:
        for command in (f"INCR {KEY}", f"BLPOP {QUEUE} 0", f"WATCH {KEY}", f"SSUBSCRIBE {KEY}", f"EVAL return 1 {KEY}"):
            assert wire.run(command) == [island.moved]
        *replies, aborted = wire.run(f"MULTI; INCR {KEY}; EXEC")
        assert (replies, aborted.split()[0]) == ([OK, island.moved], b"EXECABORT")
        assert is_down(wire.call("FLUSHALL"))
        assert wire.call("PING") == Status(b"PONG")
        own = [line.split() for line in wire.call("CLUSTER", "NODES").splitlines() if b"myself" in line]
        assert [(line[0], line[2]) for line in own] == [(wire.call("CLUSTER", "MYID"), b"myself,slave")]
        assert len(wire.call("CLUSTER", "SHARDS")[0][3]) == 1

    with island.wire(LEARNER) as wire:  # act like tenure.connect, whose older releases raise on MOVED
        wire.run("HELLO 3 GROUP 0 2")
        assert all(map(is_down, wire.run(f"GET {KEY}; SET {KEY} 1; TENURE.LOCKS; TENURE.QUEUE 1 x")))
    island.groups[0] = (LEARNER, LEADER)
    with island.connect() as store:
        assert store.increment(KEY) == 1

    island.heal()
    wait_until(lambda: listed(island, OTHER) == [LEADER, LEARNER])


def test_redirecting_member_acknowledges_subscriptions_and_tracking(island):
    with island.wire(LEARNER) as wire:
        wait_until(lambda: wire.call("DBSIZE") == 0, "no invalidation is due at the end of the outage")
    island.cut()
    island.wait_until_redirecting()
    with island.wire(LEARNER) as wire, island.wire(LEADER) as writer:
        replies = wire.run(f"HELLO 3; CLIENT TRACKING ON BCAST PREFIX {KEY}; SUBSCRIBE news")
        assert replies[1:] == [OK, [b"subscribe", b"news", 1]]
        island.heal()
        writer.call("SET", KEY, 1)
        assert wire.reply() == [b"invalidate", [KEY.encode()]]


def test_redirecting_member_disconnects_sharded_subscribers(island):
    with island.wire(LEARNER) as sharded, island.wire(LEARNER) as plain:
        assert sharded.call("SSUBSCRIBE", KEY)[0] == b"ssubscribe"
        assert plain.call("SUBSCRIBE", "news")[0] == b"subscribe"
        island.cut()
        with pytest.raises(EOFError):
            sharded.reply()
        assert plain.call("PING") == [b"pong", b""]


def test_g12_no_command_overtakes_a_redirected_one(island):
    def in_transaction():
        wire = stack.enter_context(island.wire(LEARNER))
        return wire.run(f"MULTI; INCR {KEY}") == [OK, QUEUED] and wire

    def is_closed():
        try:
            reply = wire.call("SET", KEY, "second")
        except EOFError, ConnectionError:
            return True
        assert reply == island.moved
        return False

    with contextlib.ExitStack() as stack, island.wire(LEARNER) as wire:
        queued = wait_until(in_transaction)
        island.cut()
        island.wait_until_redirecting()
        assert wire.call("SET", KEY, "first") == queued.call("EXEC") == island.moved
        island.heal()
        wait_until(is_closed, "the member closes the connection")
    with island.wire(LEADER) as wire:
        assert wire.call("EXISTS", KEY) == 0


@pytest.mark.speed
def test_g12_blocked_command_is_redirected_only_after_a_leader_is_known(island):
    with island.wire(LEARNER).confirmed() as wire, island.wire(LEARNER).confirmed() as other:
        island.lose_leader()
        wire.pipeline(f"BLPOP {QUEUE} 0; INCR {KEY}")
        wait_until(lambda: b"blocked_clients:1\r\n" in other.call("INFO", "clients"))
        other.pipeline(f"INCR {KEY}; MULTI; INCR {KEY}; EXEC; GET {KEY}")  # these wait for five seconds at most
        island.start(LEADER)
        replies = [other.reply() for _ in range(5)]
        fast_enough(replies == [island.moved, OK, QUEUED, island.moved, island.moved], f"it answered {replies}")
        assert wire.reply() == wire.reply() == island.moved
    island.heal()
    with island.wire(LEADER) as wire:
        assert wire.run(f"RPUSH {QUEUE} job; GET {KEY}; LLEN {QUEUE}") == [1, None, 1]


@pytest.mark.speed
def test_g12_command_is_not_redirected_after_a_later_command_completes(island):
    """An oversized command is rejected immediately, so the later command finishes first without a race."""

    def writes():
        return int(re.search(rb"\nwrites:(\d+)", other.call("INFO", "stats"))[1])

    with island.wire(LEARNER).confirmed() as wire, island.wire(LEARNER) as other:
        island.lose_leader()
        before = writes()
        wire.send(encode("INCR", KEY) + encode("SET", KEY, bytes(2 * ISLAND.max_unit_bytes)))
        wait_until(lambda: writes() == before + 2)
        island.start(LEADER)
        first = wire.reply()
        assert first.startswith((b"CLUSTERDOWN", b"TRYAGAIN"))
        fast_enough(b"lost touch" in first, f"it answered {first}")
        assert b"larger" in wire.reply()
        wait_until(lambda: wire.call("INCR", KEY) == island.moved)


def test_g12_commands_queued_behind_an_unknown_outcome_are_not_redirected(island):
    def replies_behind_doubt():
        """Return None if the learner lost its leader before forwarding the first command."""
        island.heal()
        with island.wire(LEARNER) as wire:
            if wire.call("EXISTS", KEY) not in (0, 1):  # also confirms authentication
                return None
            island.cut()
            wire.pipeline(f"INCR {KEY}; BLPOP {QUEUE} 0; INCR {KEY}")
            if not wire.reply().startswith(b"UNKNOWN"):
                return None
            replies = [wire.reply(), wire.reply()]
            wait_until(lambda: wire.call("INCR", KEY) == island.moved, "a client that knows of the doubt is sent on")
            return replies

    assert all(map(is_down, wait_until(replies_behind_doubt)))


@pytest.mark.long
@pytest.mark.speed
@pytest.mark.parametrize(
    "config",
    [FAILOVER, pytest.param(Config(call_timeout_s=HANG_S), marks=pytest.mark.release)],
    ids=("short", "default"),
)
def test_g12_node_clients_survive_an_election_and_leader_removal(tmp_path, config):
    kinds = [kind for kind, package in NODE_PACKAGES.items() if has_node_package(package)]
    if not kinds:
        pytest.skip("no clients for Node are installed")
    with ServedGroups(tmp_path, (3, 1), config=config) as shop, contextlib.ExitStack() as stack:
        keys, ports = [], ",".join(str(shop.port(id, "redis")) for id in shop.members)
        store = stack.enter_context(shop.connect())

        def start_clients():
            for kind in kinds:
                keys.append(key := shop.name_in(0, f"{kind}-{len(keys)}-"))
                command = ["node", COUNTING, kind, ports, key]
                stack.enter_context(Process(command, log=tmp_path / f"{key}.log", env=environment()))

        def all_write():
            for key, value in zip(keys, store.get_many(keys), strict=True):
                wait_until(lambda key=key, value=value: int(store.get(key, 0)) > int(value or 0) + 1, f"{key} counts")

        def redirections(ids):
            found = []
            for id in ids:
                with shop.wire(id) as wire:
                    found += [line for line in wire.call("INFO", "errorstats").splitlines() if b"MOVED" in line]
            return found

        start_clients()
        all_write()
        killed = shop.leader_of(0)
        shop.kill(killed)
        shop.wait_for_maps()
        all_write()
        found = redirections(set(shop.groups[0]) - {killed})  # they own all of the clients' keys
        fast_enough(not found, f"the election has caused redirections: {found}")
        shop.start(killed)
        shop.wait_for_maps()

        start_clients()  # the earlier clients may still use a follower
        all_write()
        removed, begun = shop.leader_of(0), time.monotonic()
        run("members", "remove", removed, "--admin", shop.address(removed, "admin"), *LONGEST)
        all_write()
        took_less(time.monotonic() - begun, 10)
        wait_until(lambda: all(removed not in listed(shop, id) for id in shop.members), "no map lists it")


def test_g12_member_that_was_never_added_redirects_clients(tmp_path):
    shop = ServedGroups(tmp_path, (2, 1), config=FAILOVER)
    shop.arguments[1][0] = str(shop.write(tmp_path / "before.toml", [[1], [3]]))
    with contextlib.closing(shop):
        shop.start_all()
        moved = Error(f"MOVED {slot_of(KEY)} {shop.address(1, 'redis')}".encode())
        with shop.wire(2) as wire:
            wait_until(lambda: wire.call("SET", KEY, 1) == moved)
        wait_until(lambda: listed(shop, 2) == listed(shop, 3) == [1])


@pytest.mark.long
def test_g12_leader_change_does_not_redirect_clients(tmp_path):
    """The long election timeout keeps stalls from triggering redirections."""
    with ServedGroups(tmp_path, (2, 1), config=dataclasses.replace(STABLE, election_timeout_s=HANG_S)) as shop:
        first = shop.leader_of(0)
        with shop.wire(1) as one, shop.wire(2) as two:
            for old, new in ((first, 3 - first), (3 - first, first)):
                for wire in (one, two):
                    wire.pipeline(f"BLPOP {QUEUE} 0")
                run("transfer-leader", new, "--admin", shop.address(old, "admin"), *LONGEST)
                wait_until(lambda old=old, new=new: listed(shop, 3) == [new, old])
                with shop.wire(old) as wire:
                    wire.call("RPUSH", QUEUE, "job", "job")
                assert one.reply() == two.reply() == [QUEUE.encode(), b"job"]
