"""Compares a multi-group store with a real Redis Cluster (hazard G1 of design 23)."""

import pytest
import redis
from tests.harness.ports import free_port
from tests.harness.redis_server import RedisServer
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire

from tenure.coordinator.sharded import slot_of

OK, QUEUED = Status(b"OK"), Status(b"QUEUED")
OWN, NEIGHBOUR, FOREIGN = "{b}1", "{f}1", "{a}1"  # two slots of group 0, and one of group 2
CALL = "return redis.pcall(unpack(ARGV))"
# Commands whose key positions depend on their arguments. K marks a key.
MOVABLE = [
    *(f"{name} return 2 K K" for name in ("eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro")),
    *(f"{name} 2 K K" for name in ("zunion", "zinter", "zdiff", "zintercard", "sintercard")),
    *(f"{name} K 2 K K" for name in ("zunionstore", "zinterstore", "zdiffstore")),
    *("lmpop 2 K K left", "zmpop 2 K K min", "blmpop 0.001 2 K K left", "bzmpop 0.001 2 K K min"),
    *("xread count 1 streams K K 0 0", "xreadgroup group streams streams streams K K > >"),
    *("sort K limit 0 1 store K", "sort K by store store K", "sort_ro K alpha"),
    *("georadius K 0 0 1 km store K", "georadiusbymember K store 1 km storedist K"),
]


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    """The port of a real Redis Cluster node that owns only group 0's slots."""
    folder, bus = tmp_path_factory.mktemp("redis-cluster"), free_port()
    with (
        RedisServer(folder / "a", "--cluster-enabled", "yes", "--cluster-port", free_port()) as first,
        RedisServer(folder / "b", "--cluster-enabled", "yes", "--cluster-port", bus) as second,
        Wire(first.port) as one,
        Wire(second.port) as other,
    ):
        assert other.call("CLUSTER", "ADDSLOTSRANGE", 5462, 16383) == OK
        assert one.run(f"CLUSTER ADDSLOTSRANGE 0 5461; CLUSTER MEET 127.0.0.1 {second.port} {bus}") == [OK, OK]
        wait_until(lambda: b"cluster_state:ok" in one.call("CLUSTER", "INFO"), "the nodes have met")
        yield first.port


def routing(reply):
    """Extract the MOVED or CROSSSLOT part of a reply, if any."""
    words = bytes(reply).split() if isinstance(reply, Error) else [b""]
    return words[:2] if words[0] == b"MOVED" else words[:1] if words[0] == b"CROSSSLOT" else None


def rows_of(wire):
    found = {}
    for row in wire.call("COMMAND"):
        found |= {one[0].decode(): one for one in (row, *row[9])}
    return found


def requests_for(name, ours, theirs):
    """Yield requests with a foreign key in all key positions, and then in each one."""
    if Status(b"movablekeys") in ours[2] + theirs[2] and name != "migrate":
        forms = [form.split() for form in MOVABLE if form.startswith(f"{name} ")]
        assert forms, f"{name} needs a line in MOVABLE"
    elif (ours[3] or theirs[3]) and name not in ("migrate", "move", "ssubscribe", "sunsubscribe"):
        words, arity, step = name.split("|"), ours[1], max(ours[5], 1)
        counts = [arity] if arity > 0 else [-arity, -arity + step, -arity + 2 * step]
        forms = [words + ["K"] * (count - len(words)) for count in counts]
    else:
        return
    for form in forms:
        places = [at for at, word in enumerate(form) if word == "K"]
        for foreign in (places, *([at] for at in places)):
            yield [FOREIGN if at in foreign else OWN if word == "K" else word for at, word in enumerate(form)]


@pytest.mark.long
def test_g1_command_routing_matches_redis_including_in_scripts(shop, real):
    assert [shop.group_of(key) for key in (OWN, NEIGHBOUR, FOREIGN)] == [0, 0, 2]
    with shop.wire(1) as ours, Wire(real) as theirs:
        our_rows, their_rows, redirected = rows_of(ours), rows_of(theirs), set()
        for name, row in our_rows.items():
            if name.startswith("tenure."):
                continue
            for request in requests_for(name, row, their_rows.get(name, row)):
                found = routing(ours.call(*request))
                if name in their_rows and their_rows[name][1] == row[1]:
                    assert found == routing(theirs.call(*request)), request
                elif OWN not in request:  # this version of Redis lacks the command, or takes other arguments
                    assert found == [b"MOVED", b"%d" % slot_of(FOREIGN)], request
                in_script = ours.call("EVAL", CALL, 0, *request)
                assert (isinstance(in_script, Error) and b"non local key" in in_script) == bool(found), request
                redirected |= {name} if found else set()
        assert len(redirected) > 150
        assert ours.run("UNWATCH; KEYS {a}*") == [OK, []]


@pytest.mark.parametrize(
    "commands",
    [
        f"MULTI; SET {OWN} 1; SET {FOREIGN} 1; EXEC; EXISTS {OWN}",
        f"MULTI; SET {OWN} 1; SET {NEIGHBOUR} 1; PING; EXEC; EXEC; EXISTS {OWN}; MULTI; GET {NEIGHBOUR}; EXEC",
        f"MULTI; MSET {OWN} 1 {NEIGHBOUR} 1; EXEC; EXISTS {OWN}",
        f"MULTI; GET {OWN}; DISCARD; MULTI; GET {NEIGHBOUR}; READONLY; EXEC",
        f"WATCH {FOREIGN}; WATCH {OWN} {NEIGHBOUR}; WATCH {OWN}; MULTI; SET {OWN} 1; INCR {OWN}; EXEC",
        f"SSUBSCRIBE {FOREIGN}; SSUBSCRIBE {OWN} {NEIGHBOUR}; SUNSUBSCRIBE {FOREIGN}; SSUBSCRIBE {OWN}",
        f"SELECT 0; SELECT 1; SELECT x; MOVE {OWN} 1; SWAPDB 0 1; COPY {OWN} {{b}}2 DB 1; COPY {OWN} {{b}}2 DB 0",
        f"SORT {OWN} BY w*; SORT {OWN} GET w*; SORT_RO {OWN} BY w*; SORT {OWN} BY nosort",
        "READONLY; READWRITE; ASKING; READONLY 1; CLUSTER; CLUSTER SLOTS 1; CLUSTER KEYSLOT; CLUSTER KEYSLOT a{}{b}",
        "EVAL '#!lua flags=no-cluster\nreturn 1' 0; EVAL \"return redis.call('SELECT', 1)\" 0",
    ],
)
def test_replies_and_errors_match_redis_cluster(shop, real, commands):
    def replies(wire):
        with wire:
            wire.call("FLUSHALL")
            return [routing(one) or one.split()[0] if isinstance(one, Error) else one for one in wire.run(commands)]

    assert replies(shop.wire(1)) == replies(Wire(real))


def test_moved_reply_keeps_its_position_in_a_pipeline(shop):
    moved = Error(f"MOVED {slot_of(FOREIGN)} {shop.address(shop.leader_of(2), 'redis')}".encode())
    with shop.wire(1) as wire:
        wire.pipeline(f"SET {OWN} 1; GET {FOREIGN}; MULTI; INCR {OWN}; EXEC; MULTI; INCR {OWN}; GET {NEIGHBOUR}; EXEC")
        assert [wire.reply() for _ in range(8)] == [OK, moved, OK, QUEUED, [2], OK, QUEUED, QUEUED]
        assert wire.reply().startswith(b"CROSSSLOT")
        assert wire.call("GET", OWN) == b"2"


@pytest.mark.parametrize(
    ("command", "remedy"),
    [
        ("PUBLISH news x", b"SPUBLISH"),
        ("EVAL \"return redis.call('PUBLISH', 'news', 'x')\" 0", b"SPUBLISH"),
        ("SELECT 1", b"only database 0"),
        (f"SORT {OWN} BY w*", b"separately"),
        ("SENTINEL masters", b"Redis Cluster"),
        ("CLUSTER FAILOVER", b"settings file"),
        ("TENURE.LOCKS", b"tenure.connect"),
        (f"TENURE.COUNT {FOREIGN} 1 1000", b"tenure.connect"),
    ],
)
def test_unsupported_command_error_mentions_groups_and_an_alternative(shop, command, remedy):
    with shop.wire(1) as wire:
        (reply,) = wire.run(command)
    assert isinstance(reply, Error)
    assert b"group" in reply
    assert remedy in reply


def test_cluster_topology_uses_the_redis_format_with_followers_as_replicas(shop):
    leader = shop.leader_of(2)
    (follower,) = set(shop.groups[2]) - {leader}
    ports = [[shop.port(id, "redis") for id in ids] for ids in ([1], [2], [leader, follower])]
    with shop.wire(follower) as wire:
        wait_until(lambda: [[node[1] for node in one[2:]] for one in wire.call("CLUSTER", "SLOTS")] == ports)
        slots, nodes, own_id, info, server = wire.run("CLUSTER SLOTS; CLUSTER NODES; CLUSTER MYID; CLUSTER INFO; INFO")
        hello = wire.call("HELLO", 3)
    assert [one[:2] for one in slots] == [[0, 5461], [5462, 10922], [10923, 16383]]
    lines = [line.split() for line in nodes.splitlines()]
    assert [line[0] for line in lines] == [node[2] for one in slots for node in one[2:]]
    assert lines[3][:4] == [own_id, b"127.0.0.1:%d@0" % ports[2][1], b"myself,slave", lines[2][0]]
    assert lines[2][2:] == [b"master", b"-", b"0", b"0", b"3", b"connected", b"10923-16383"]
    assert b"cluster_state:ok\r\n" in info
    assert b"redis_mode:cluster\r\n" in server
    assert b"cluster_enabled:1\r\n" in server
    assert (hello[b"mode"], hello[b"cluster"]) == (b"cluster", b"shop")


def as_map(reply):
    """RESP2 has a flat list in place of a map."""
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


@pytest.mark.parametrize("protocol", [2, 3])
def test_cluster_shards_uses_the_redis_format_and_agrees_with_cluster_slots(shop, real, protocol):
    def shape(shard):
        node = as_map(as_map(shard)[b"nodes"][0])
        fields = [
            (name, type(value)) for name, value in node.items() if value != b""
        ]  # Redis 7.0 has an empty hostname
        return type(shard), list(as_map(shard)), list(map(type, as_map(shard)[b"slots"])), fields, node[b"health"]

    def agree():
        found, slots = ours.run("CLUSTER SHARDS; CLUSTER SLOTS")
        nodes = [list(map(as_map, as_map(shard)[b"nodes"])) for shard in found]
        described = [
            [*as_map(shard)[b"slots"], *([one[b"endpoint"], one[b"port"], one[b"id"]] for one in members)]
            for shard, members in zip(found, nodes, strict=True)
        ]
        roles = [[one[b"role"] for one in members] for members in nodes]
        is_whole = described == slots and roles == [[b"master"], [b"master"], [b"master", b"replica"]]
        return is_whole and all(shape(shard) == expected for shard in found)

    with shop.wire(1) as ours, Wire(real) as theirs:
        for wire in (ours, theirs):
            wire.call("HELLO", protocol)
        expected = shape(theirs.call("CLUSTER", "SHARDS")[0])
        wait_until(agree)


# Commands whose tips changed between Redis 7.0 and 7.4, the version that members report.
REVISED_TIPS = {
    *("acl|deluser", "acl|save", "acl|setuser", "client|setname", "config|resetstat", "config|rewrite"),
    *("latency|reset", "msetnx", "randomkey", "scan", "wait"),
}


def test_command_routing_tips_match_redis(shop, real):
    def policies(rows):
        return {name: [tip for tip in row[7] if b"_policy:" in tip] for name, row in rows.items()}

    with shop.wire(1) as ours, Wire(real) as theirs:
        our_rows, their_rows = rows_of(ours), rows_of(theirs)
        is_older = b"redis_version:7.0." in theirs.call("INFO", "server")
    found, compared = policies(our_rows), 0
    for name, tips in policies(their_rows).items():
        if name.partition("|")[0] in our_rows and not (is_older and name in REVISED_TIPS):
            assert found.get(name, []) == tips, name
            compared += bool(tips)
    assert compared >= 30
    assert [our_rows[name][1] for name in ("config|set", "slowlog|len")] == [-4, 2]


def test_each_member_counts_its_own_subscribers(shop):
    leader, channel = shop.leader_of(2), shop.name_in(2, "channel")
    (follower,) = set(shop.groups[2]) - {leader}
    questions = (
        f"PUBSUB SHARDNUMSUB {channel}; PUBSUB NUMSUB news; PUBSUB SHARDCHANNELS {channel}; PUBSUB CHANNELS news"
    )
    with shop.wire(follower) as subscriber, shop.wire(follower) as here, shop.wire(leader) as there:
        subscriber.run(f"SSUBSCRIBE {channel}; SUBSCRIBE news; PSUBSCRIBE n*")
        wait_until(lambda: there.call("SPUBLISH", channel, "x") == 1, "the leader knows of the subscriber")
        name = channel.encode()
        assert here.run(f"{questions}; PUBSUB NUMPAT") == [[name, 1], [b"news", 1], [name], [b"news"], 1]
        assert there.run(f"{questions}; PUBSUB NUMPAT") == [[name, 0], [b"news", 0], [], [], 0]


def test_hello_group_option_enables_internal_access_until_auth_or_reset(shop):
    def is_allowed():
        locks, read = wire.run(f"TENURE.LOCKS; MGET {OWN} {FOREIGN}")
        assert isinstance(locks, Error) == isinstance(read, Error)
        return not isinstance(locks, Error)

    with shop.wire(2) as wire:
        assert wire.call("TENURE.EVICTABLE", 5, "NO") == OK
        for wrong in ("0 3", "1 2", "1 x", "4294967297 3"):
            assert wire.call("HELLO", 2, "GROUP", *wrong.split()).startswith(
                b"WRONGGROUP this member is in group 1 of 3"
            )
            assert not is_allowed()
        for clearing in ("AUTH default any", "RESET", "HELLO 2 AUTH default any", "HELLO 2 GROUP 0 3"):
            wire.run("HELLO 2 GROUP 1 3")
            assert is_allowed()
            assert wire.call("SET", FOREIGN, 1).startswith(b"MOVED")
            assert b"non local key" in wire.call("EVAL_RO", CALL, 0, "GET", FOREIGN)
            wire.run(clearing)
            assert not is_allowed()


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_works_as_a_restricted_user(shop, protocol):
    options = {"host": "127.0.0.1", "port": shop.port(1, "redis"), "protocol": protocol, "socket_timeout": HANG_S}
    for id in shop.members:  # including the follower, so that it has applied the change
        with shop.wire(id) as wire:
            assert wire.run("ACL SETUSER app on >secret ~* &* +@all -@admin -@dangerous; FLUSHALL") == [OK, OK]
            assert wire.call("HELLO", 2, "AUTH", "app", "secret", "GROUP", 0, 3).startswith(b"NOPERM")
    keys = {f"key:{number}".encode() for number in range(60)}
    with redis.RedisCluster(**options, username="app", password="secret") as client:
        assert all(client.mset_nonatomic(dict.fromkeys(keys, 1)))
        assert set(client.scan_iter()) == keys
        script = client.register_script("return redis.call('INCR', KEYS[1])")
        for key in map(shop.name_in, range(3)):
            assert script([key]) == 1
            assert client.transaction(lambda pipe, key=key: (pipe.multi(), pipe.incr(key)), key) == [2]
            with client.pubsub() as subscriber:
                subscriber.ssubscribe(key)
                wait_until(lambda key=key: client.spublish(key, "news"))
                wait_until(lambda: (subscriber.get_sharded_message() or {}).get("data") == b"news")
    for id in shop.members:
        with shop.wire(id) as wire:
            held = set(wire.call("KEYS", "key:*"))
        assert held == {key for key in keys if id in shop.groups[shop.group_of(key)]}
