"""Authentication uses the group's current ACL, even on a partitioned, restarted or new member."""

import contextlib
import select
import socket

import pytest
import redis
from redis.cache import CacheConfig
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

import tenure
from tenure._api.codec import locks
from tenure.errors import Timeout, Unauthorized

from .cluster import client_at, cluster

OK = Status(b"OK")
EVERYTHING = "~* &* +@all"
SHORT_LIMIT = {"redis_time_limit_ns": 300_000_000}
NOT_EXECUTED = (b"TRYAGAIN", b"CLUSTERDOWN")


def code(reply):
    return reply.split()[0] if isinstance(reply, Error) else reply


def codes(wire, commands):
    return [code(reply) for reply in wire.run(commands)]


def rest_of(wire):
    """Read until the member closes the connection."""
    return wire.file.read()


class Scene:
    """Three members with the user `shop`, an admin connection to the leader, and a follower that can be isolated."""

    def __init__(self, members, operator):
        self.members, self.operator = members, operator
        self.leader, self.follower = members.leader(), members.follower()
        self.change(f"ACL SETUSER shop on >old {EVERYTHING}")
        self.change("SET price 1")
        members.local.converge()

    def change(self, command):
        """Run an idempotent command on the leader, retrying if it times out."""
        wait_until(lambda: not isinstance(self.operator.run(command)[0], Error), command)

    def cut(self):
        self.members.network.cut(*self.members.links_of(self.follower))

    def heal(self):
        self.members.network.heal()

    def heal_towards_follower(self):
        """Let the follower receive new entries, while its read fences still cannot complete."""
        self.members.network.heal((self.leader.id, self.follower.id))

    def wire(self):
        return Wire(self.follower.port)

    def await_fence(self, wire):
        """Wait until the client's request is blocked on a read fence."""
        address = b"addr=127.0.0.1:%d " % wire.socket.getsockname()[1]
        wait_until(lambda: any(address in line and b"pending=1" in line for line in self.clients()))

    def clients(self):
        return self.observer.call("CLIENT", "LIST").splitlines()


def scene_of(tmp_path, network, io_threads, **options):
    with (
        cluster(tmp_path, 3, NO_ELECTIONS, network=network, redis_io_threads=io_threads, **options) as members,
        Wire(members.leader().port) as operator,
    ):
        made = Scene(members, operator)
        with made.wire() as made.observer:
            wait_until(lambda: made.observer.call("EXISTS", "price") == 1)
            yield made
        network.heal()


@pytest.fixture
def scene(tmp_path, network, io_threads):
    yield from scene_of(tmp_path, network, io_threads)


@pytest.fixture
def impatient(tmp_path, network, io_threads):
    """Like `scene`, but with a short command timeout."""
    yield from scene_of(tmp_path, network, io_threads, **SHORT_LIMIT)


COMMANDS = [
    "GET price",
    "SET price 0",
    'EVAL \'return redis.call("SET", "price", 0)\' 0',
    "BLPOP jobs 0",
    "MULTI",
    "WATCH price",
    "PUBLISH news x",
    "MONITOR",
    "CLIENT LIST",
    "CONFIG GET maxmemory",
    "ACL LIST",
    "ACL SETUSER shop >old",
    "TENURE.LOCKS",
]


@pytest.mark.parametrize("sign_in", ["AUTH shop old", "HELLO 3 AUTH shop old", "AUTH default any", "PING", "RESET"])
def test_revoked_credentials_cannot_run_commands_on_a_stale_follower(scene, sign_in):
    scene.cut()
    scene.change("ACL SETUSER shop resetpass >new")
    scene.change("ACL SETUSER default >secret")
    wires = [scene.wire() for _ in COMMANDS]
    for wire, command in zip(wires, COMMANDS, strict=True):
        assert not isinstance(wire.run(sign_in)[0], Error)
        wire.pipeline(command)
    scene.heal()
    assert [code(wire.reply()) for wire in wires] == [b"NOAUTH"] * len(COMMANDS)
    assert codes(wires[0], "INFO; AUTH shop old; AUTH shop new; GET price") == [b"NOAUTH", b"WRONGPASS", OK, b"1"]
    for wire in wires:
        wire.close()


def test_revoked_client_is_logged_out_even_if_it_only_pings(scene):
    scene.cut()
    scene.change("ACL SETUSER shop resetpass >new")
    with scene.wire() as wire:
        assert codes(wire, "AUTH shop old; PING") == [OK, Status(b"PONG")]
        scene.heal()
        wait_until(lambda: code(wire.call("PING")) == b"NOAUTH")
        assert codes(wire, "ACL WHOAMI") == [b"NOAUTH"], "it does not go on as default"
        scene.change("ACL SETUSER shop >old")
        assert wire.call("ACL", "WHOAMI") == b"shop"


@pytest.mark.parametrize(
    ("change", "sign_in", "user"),
    [
        ("ACL SETUSER shop >new", "AUTH shop new", b"shop"),
        (f"ACL SETUSER other on >new {EVERYTHING}", "HELLO 2 AUTH other new", b"other"),
        ("ACL SETUSER default >new", "AUTH new", b"default"),
    ],
)
def test_auth_with_new_credentials_waits_for_the_follower_to_catch_up(scene, change, sign_in, user):
    scene.cut()
    scene.change(change)
    with scene.wire() as wire:
        wire.pipeline(f"{sign_in}; ACL WHOAMI")
        scene.await_fence(wire)
        scene.heal()
        assert not isinstance(wire.reply(), Error)
        assert wire.reply() == user


def test_first_command_is_not_rejected_by_stale_acl_rules(scene):
    scene.change("ACL SETUSER shop -get")
    scene.members.local.converge()
    scene.cut()
    scene.change("ACL SETUSER shop +get")
    with scene.wire() as wire:
        wire.pipeline("AUTH shop old; GET price")
        scene.await_fence(wire)
        scene.heal()
        assert [wire.reply(), wire.reply()] == [OK, b"1"]


def test_known_password_allows_connection_and_status_commands_during_an_outage(scene):
    scene.cut()
    with scene.wire() as wire:
        replies = wire.run(
            "HELLO 3 AUTH shop old; SELECT 1; CLIENT SETNAME a; CLIENT SETINFO lib-name b; CLIENT ID; COMMAND COUNT; "
            "ECHO a; PING; INFO; ROLE; SENTINEL MYID; RESET"
        )
        assert [reply for reply in replies if isinstance(reply, Error)] == []
        assert codes(wire, "CLUSTER INFO; CLIENT UNHEARD-OF") == [b"ERR", b"ERR"]


def test_outage_causes_retryable_errors_instead_of_wrongpass(impatient):
    impatient.change("ACL SETUSER default >secret")
    impatient.members.local.converge()
    impatient.cut()
    impatient.change("ACL SETUSER shop >new")
    impatient.change("ACL SETUSER default nopass")
    with impatient.wire() as known, impatient.wire() as unknown:
        assert codes(unknown, "AUTH shop new; HELLO 3 AUTH shop new; HELLO 3; GET price") == [b"LOADING"] * 4
        assert known.call("AUTH", "shop", "old") == OK
        known.send(encode("INCR", "price") * 1000)  # the test would time out if each command waited separately
        assert all(code(known.reply()) in NOT_EXECUTED for _ in range(1000))
        impatient.heal()
        for wire in (known, unknown):
            wait_until(lambda wire=wire: wire.call("GET", "price") == b"1")


@pytest.mark.parametrize(
    ("change", "sign_in", "reply", "user"),
    [
        ("ACL SETUSER reader on >new +acl|whoami", "AUTH reader new", b"LOADING", b"reader"),
        ("ACL SETUSER default >new", "AUTH new", OK, b"default"),
    ],
)
def test_client_gets_the_requested_user_once_its_deferred_auth_is_verified(impatient, change, sign_in, reply, user):
    impatient.cut()
    impatient.change(change)
    with impatient.wire() as wire:
        assert codes(wire, sign_in) == [reply]
        impatient.heal()
        passing = (b"LOADING", *NOT_EXECUTED)
        assert wait_until(lambda: (found := code(wire.call("ACL", "WHOAMI"))) not in passing and found) == user


@pytest.mark.parametrize("command", ["SELECT 3", "MULTI"])
def test_loading_error_on_select_or_multi_closes_the_connection(impatient, command):
    """Otherwise the client's later writes would go to database 0, or run outside the transaction."""
    impatient.cut()
    impatient.change(f"ACL SETUSER writer on >new {EVERYTHING}")
    with impatient.wire() as wire:
        assert codes(wire, f"AUTH writer new; {command}") == [b"LOADING", b"LOADING"]
        assert wire.socket.recv(1) == b""


def test_blocking_read_is_answered_after_half_close(scene):
    scene.change("XADD events 1-0 n 1")
    scene.cut()
    with scene.wire() as wire:
        wire.pipeline("XREAD BLOCK 0 STREAMS events 0")
        wire.socket.shutdown(socket.SHUT_WR)
        scene.await_fence(wire)
        scene.heal()
        assert wire.reply() == [[b"events", [[b"1-0", [b"n", b"1"]]]]]


def test_transaction_is_aborted_if_auth_cannot_be_verified_while_queueing(impatient):
    impatient.cut()
    with impatient.wire() as wire:
        opened, first = codes(wire, "MULTI; INCR price")
        assert (opened, first in NOT_EXECUTED) == (OK, True)
        impatient.heal()
        wait_until(lambda: wire.call("INCR", "price") == Status(b"QUEUED"))
        assert code(wire.call("EXEC")) == b"EXECABORT"
        wait_until(lambda: wire.call("GET", "price") == b"1")


PUSHES = {  # (subscribing command, triggering command, expected push)
    "channel": ("SUBSCRIBE news", "PUBLISH news hello", [b"message", b"news", b"hello"]),
    "pattern": ("PSUBSCRIBE n*", "PUBLISH news hello", [b"pmessage", b"n*", b"news", b"hello"]),
    "shard": ("SSUBSCRIBE news", "SPUBLISH news hello", [b"smessage", b"news", b"hello"]),
    "tracking": ("CLIENT TRACKING ON BCAST", "SET secret 1", [b"invalidate", [b"secret"]]),
}


def listen(wire, user, password, command):
    replies = wire.run(f"HELLO 3 AUTH {user} {password}; {command}; PING")
    assert [reply for reply in replies if isinstance(reply, Error)] == []


@pytest.mark.parametrize(("command", "cause", "push"), PUSHES.values(), ids=PUSHES)
def test_subscriptions_made_during_outage_deliver_only_to_authorized_users(scene, command, cause, push):
    name = command.replace(" TRACKING", "|TRACKING").split()[0]
    changes = {"revoked": "resetpass >new", "disabled": "off", "restricted": f"-{name}"}
    for user in changes:
        scene.change(f"ACL SETUSER {user} on >old {EVERYTHING}")
    scene.members.local.converge()
    scene.cut()
    for user, change in changes.items():
        scene.change(f"ACL SETUSER {user} {change}")
    with contextlib.ExitStack() as stack:
        wires = {user: stack.enter_context(scene.wire()) for user in ("shop", *changes)}
        for user, wire in wires.items():
            listen(wire, user, "old", command)
        scene.change(cause)
        scene.heal()
        assert wires["shop"].reply() == push
        assert {user: rest_of(wires[user]) for user in changes} == dict.fromkeys(changes, b"")


def test_deferred_messages_arrive_in_order_even_beyond_the_output_limit(tmp_path, network, io_threads):
    with contextlib.contextmanager(scene_of)(tmp_path, network, io_threads, redis_max_output_bytes=1000) as scene:
        scene.cut()
        texts = [b"%d" % number * 2000 for number in range(5)]
        with scene.wire() as wire:
            listen(wire, "shop", "old", "SUBSCRIBE news")
            scene.heal_towards_follower()
            for text in texts:
                scene.operator.call("PUBLISH", "news", text)
            scene.await_fence(wire)
            wire.pipeline("PING")
            assert not select.select([wire.socket], [], [], 0)[0]
            scene.heal()
            replies = [wire.reply() for _ in range(len(texts) + 1)]
            assert [reply[2] for reply in replies if reply != Status(b"PONG")] == texts


@pytest.mark.parametrize("kind", ["channel", "tracking"])
def test_connection_is_closed_if_auth_cannot_be_verified_for_a_push(impatient, kind):
    command, cause, _ = PUSHES[kind]
    impatient.cut()
    with impatient.wire() as wire:
        listen(wire, "shop", "old", command)
        impatient.heal_towards_follower()
        impatient.change(cause)
        assert rest_of(wire) == b""


def test_read_after_a_deferred_push_needs_its_own_read_index(scene):
    scene.cut()
    with scene.wire() as wire:
        listen(wire, "shop", "old", "SUBSCRIBE news")
        scene.heal_towards_follower()
        scene.change("PUBLISH news hello")
        scene.await_fence(wire)
        before = scene.follower.counts()["read_index_reads"]
        wire.pipeline("GET price")
        scene.heal()
        assert [wire.reply(), wire.reply()] == [[b"message", b"news", b"hello"], b"1"]
        assert scene.follower.counts()["read_index_reads"] - before == 2


def test_unverified_client_cannot_leak_key_names_through_tracking_redirect(scene):
    scene.observer.call("HELLO", 3)
    target = scene.observer.call("CLIENT", "ID")
    scene.cut()
    scene.change("ACL SETUSER shop resetpass >new")
    with scene.wire() as revoked:
        listen(revoked, "shop", "old", f"CLIENT TRACKING ON BCAST REDIRECT {target}")
        scene.change("SET secret 1")
        scene.heal()
        assert scene.observer.reply() == [b"invalidate", None]
        assert rest_of(revoked) == b""


def test_subscriber_with_revoked_password_is_disconnected_despite_switching_users(scene):
    scene.change("ACL SETUSER guest on >guest &* +ping")
    scene.members.local.converge()
    scene.cut()
    scene.change("ACL SETUSER shop resetpass >new")
    with scene.wire() as wire:
        listen(wire, "shop", "old", "SUBSCRIBE news")
        wire.pipeline("AUTH guest guest")
        scene.await_fence(wire)
        scene.heal()
        assert rest_of(wire) == b""


def test_subscribe_denied_by_stale_acl_waits_beyond_the_command_timeout(impatient):
    impatient.change("ACL SETUSER shop resetchannels")
    impatient.members.local.converge()
    impatient.cut()
    impatient.change("ACL SETUSER shop &news")
    with impatient.wire() as subscriber, impatient.wire() as reader:
        assert subscriber.call("AUTH", "shop", "old") == OK
        subscriber.pipeline("SUBSCRIBE news")
        impatient.await_fence(subscriber)
        assert all(one in NOT_EXECUTED for one in codes(reader, "GET price; GET price"))
        assert not select.select([subscriber.socket], [], [], 0)[0]
        impatient.heal()
        assert subscriber.reply() == [b"subscribe", b"news", 1]


def test_connection_is_closed_if_client_tracking_cannot_be_authorized(impatient):
    impatient.change("ACL SETUSER shop -client|tracking")
    impatient.members.local.converge()
    impatient.cut()
    with impatient.wire() as wire:
        signed_in, tracking = codes(wire, "AUTH shop old; CLIENT TRACKING ON")
        assert (signed_in, tracking in NOT_EXECUTED, rest_of(wire)) == (OK, True, b"")


def test_client_that_connected_during_an_outage_gets_cache_invalidations(impatient):
    def price():
        with contextlib.suppress(redis.RedisError):
            return client.get("price")

    impatient.cut()
    with client_at(impatient.follower.port, protocol=3, cache_config=CacheConfig(), retry=None) as client:
        assert price() is None
        impatient.heal()
        wait_until(lambda: price() == b"1")
        impatient.change("SET price 2")
        wait_until(lambda: price() == b"2", "the cached price is invalidated")


def test_restarted_member_does_not_replay_old_messages_to_subscribers(scene):
    scene.change("PUBLISH news before")
    scene.follower.close()
    scene.change("PUBLISH news meanwhile")
    scene.cut()
    scene.follower = scene.members.start(scene.follower.id)
    with scene.wire() as subscriber, scene.wire() as reader:
        assert subscriber.call("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        scene.heal()
        assert reader.call("GET", "price") == b"1"
        scene.change("PUBLISH news after")
        assert subscriber.reply() == [b"message", b"news", b"after"]


def test_subscriber_cannot_switch_to_an_unverified_user(scene):
    with scene.wire() as wire:
        wire.confirmed().run("HELLO 3; SUBSCRIBE news")
        scene.cut()
        scene.change("ACL SETUSER shop resetpass >new")
        wire.pipeline("AUTH shop old")
        scene.await_fence(wire)
        scene.heal()
        assert code(wire.reply()) == b"WRONGPASS"


def test_no_job_is_popped_for_a_worker_that_disconnects_during_auth(scene):
    scene.change("RPUSH jobs one")
    scene.cut()
    with scene.wire() as worker:
        worker.pipeline("BRPOP jobs 0")
        scene.await_fence(worker)
    wait_until(lambda: len(scene.clients()) == 1, "the member has closed the connection")
    scene.heal()
    assert scene.observer.run("SET barrier 1; LLEN jobs") == [OK, 1]


@pytest.mark.parametrize("rules", [EVERYTHING, "~* -@all +set +eval +acl +config +multi +exec +wait"])
def test_deleted_user_cannot_write_through_a_partitioned_member(scene, rules):
    commands = (
        "SET price 0",
        'EVAL \'return redis.call("SET", "price", 0)\' 0',
        "MULTI; SET price 0; EXEC",
        f"ACL SETUSER former on >secret {EVERYTHING}",
        "ACL DELUSER shop",
        "CONFIG SET maxmemory-policy allkeys-lru",
        "MULTI; CONFIG SET maxmemory-policy allkeys-lru; EXEC",
    )
    scene.change(f"ACL SETUSER former on >secret {rules}")
    wires = [scene.wire() for _ in commands]
    for wire in wires:
        assert wire.call("AUTH", "former", "secret") == OK
        wire.confirmed()
    scene.cut()
    scene.change("ACL DELUSER former")
    for wire, command in zip(wires, commands, strict=True):
        wire.pipeline(command)
        scene.await_fence(wire)
    scene.members.network.heal((scene.follower.id, scene.leader.id))  # forward while the follower's ACL is stale
    scene.observer.pipeline("SET barrier 1")
    wait_until(lambda: scene.operator.call("GET", "barrier"))
    scene.heal()
    assert scene.observer.reply() == OK
    wait_until(lambda: len(scene.clients()) == 1, "the member has closed the user's connections")
    assert scene.observer.run("SET barrier 2; GET price; ACL USERS; CONFIG GET maxmemory-policy") == [
        OK,
        b"1",
        [b"default", b"shop"],
        [b"maxmemory-policy", b"noeviction"],
    ]
    for wire in wires:
        wire.close()


def test_lock_granted_to_a_disconnected_acl_user_is_released(scene):
    """The member must recognize the lock request even though it is prefixed with the user's name."""
    with scene.wire() as wire:
        wire.call("AUTH", "shop", "old")
        wire.confirmed()
        scene.members.network.cut((scene.leader.id, scene.follower.id))
        wire.send(encode("TENURE.TAKE", locks.encode(locks.ACQUIRE, b"job", 5, round(100 * HANG_S) * 1000)))
        wait_until(lambda: scene.operator.call("TENURE.LOCKS"))
    wait_until(lambda: len(scene.clients()) == 1)
    scene.heal()
    wait_until(lambda: not scene.operator.call("TENURE.LOCKS"))


def test_auth_and_first_read_share_one_read_index_round(scene):
    before = scene.follower.core.gauges()["reads"]
    for _ in range(20):
        with scene.wire() as wire:
            assert wire.run("AUTH shop old; GET price") == [OK, b"1"]
    assert scene.follower.core.gauges()["reads"] - before == 20


def test_client_authenticated_on_the_leader_survives_a_password_change(one):
    with Wire(one.port) as operator, Wire(one.port) as client:
        operator.run(f"ACL SETUSER shop on >old {EVERYTHING}")
        assert client.call("AUTH", "shop", "old") == OK
        operator.run("ACL SETUSER shop resetpass >new")
        assert client.call("ACL", "WHOAMI") == b"shop"
        assert one.core.gauges()["reads"] == 0


@pytest.mark.parametrize("disk", ["kept", "new"])
def test_starting_member_does_not_authenticate_with_stale_users(scene, disk):
    scene.follower.close()
    scene.change("ACL SETUSER shop resetpass >new")
    scene.change("ACL SETUSER default >secret")
    scene.cut()
    local, id = scene.members.local, scene.follower.id
    if disk == "new":
        (local.directory / str(id)).rename(local.directory / "lost")
    scene.follower = scene.members.start(id)
    with scene.wire() as nameless, scene.wire() as revoked, scene.wire() as valid:
        nameless.pipeline("SET price 0")
        revoked.pipeline("AUTH shop old; SET price 0")
        valid.pipeline("AUTH shop new; GET price")
        scene.heal()
        assert code(nameless.reply()) == b"NOAUTH"
        assert code(revoked.reply()) in (OK, b"WRONGPASS")
        assert code(revoked.reply()) == b"NOAUTH"
        assert [valid.reply(), valid.reply()] == [OK, b"1"]


def test_revoked_password_times_out_during_outage_and_is_rejected_after(impatient):
    address = f"127.0.0.1:{impatient.follower.port}"
    impatient.change("ACL SETUSER default >old")
    impatient.members.local.converge()
    impatient.cut()
    impatient.change("ACL SETUSER default resetpass >new")
    with tenure.connect(address, password="old") as revoked, tenure.connect(address, password="new") as valid:
        for store in (revoked, valid):
            with pytest.raises(Timeout):
                store.get("price", timeout=0.5)
        impatient.heal()
        assert valid.get("price", timeout=HANG_S) == b"1"
        with pytest.raises(Unauthorized):
            revoked.set("price", b"0", timeout=HANG_S)
