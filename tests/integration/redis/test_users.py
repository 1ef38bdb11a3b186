"""ACL users are replicated to every member, and permissions are enforced as in Redis."""

import hashlib
lazy from collections.abc import Iterator

import pytest
from tests.harness.waiting import wait_until
from tests.harness.wire import Error, Status, Wire, encode

from .cluster import client_at
lazy from .cluster import Member, Members

RULES = (
    "on",
    ">secret",
    "~app:*",
    "&news*",
    "+@read",
    "+set",
    "+eval",
    "+publish",
    "+subscribe",
    "+psubscribe",
    "+sort",
)
MORE = ("+multi", "+exec", "+client|getname", "-keys", "+object|encoding", "+del", "+xread", "+zunionstore", "+watch")

ASKED: list[tuple[str, ...]] = [
    ("GET", "app:1"),
    ("GET", "other"),
    ("SET", "app:1", "x"),
    ("SET", "other", "x"),
    ("DEL", "app:2", "other"),
    ("DEL", "app:2", "app:3"),
    ("INCR", "app:1"),
    ("KEYS", "*"),
    ("CLIENT", "GETNAME"),
    ("CLIENT", "ID"),
    ("PUBLISH", "news", "x"),
    ("PUBLISH", "olds", "x"),
    ("PSUBSCRIBE", "new*"),
    ("SUBSCRIBE", "olds"),
    ("EVAL", "return redis.call('get', 'app:1')", "0"),
    ("EVAL", "return redis.call('get', 'other')", "0"),
    ("EVAL", "return redis.call('incr', 'app:1')", "0"),
    ("EVAL", "return redis.call('set', 'app:9', '1')", "0"),
    ("EVAL", "return redis.pcall('publish', 'olds', '1')", "0"),
    (
        "EVAL",
        "return tostring(redis.acl_check_cmd('get', 'other')) .. tostring(redis.acl_check_cmd('get', 'app:'))",
        "0",
    ),
    ("EVAL", "return 1", "1", "other"),
    ("SORT", "app:list", "BY", "other_*"),
    ("SORT", "app:list", "STORE", "other"),
    ("XREAD", "COUNT", "1", "STREAMS", "app:s", "other", "0", "0"),
    ("ZUNIONSTORE", "app:z", "2", "app:a", "other"),
    ("ZUNIONSTORE", "other", "1", "app:a"),
    ("WATCH", "other"),
    ("OBJECT", "ENCODING", "app:none"),
    ("OBJECT", "ENCODING", "other"),
    ("ACL", "WHOAMI"),
    ("ACL", "LIST"),
    ("CONFIG", "GET", "save"),
    ("PING",),
]


@pytest.fixture
def users(shared: Members) -> Iterator[Members]:
    """A cluster that has the user `alice` for the duration of the test."""
    with client_at(shared.follower().port) as client:
        client.execute_command("ACL", "SETUSER", "alice", "reset", *RULES, *MORE)
        shared.local.converge()
        yield shared
        client.execute_command("ACL", "DELUSER", "alice", "bob", "carol")


@pytest.mark.parametrize("at", ["leader", "follower"])
def test_acl_enforcement_matches_redis(users: Members, redis_server: int, at: str) -> None:
    member = getattr(users, at)()
    with client_at(redis_server) as there, client_at(member.port) as here:
        there.execute_command("ACL", "SETUSER", "alice", "reset", *RULES, *MORE)
        there.flushall()
        here.flushall()
    for request in ASKED:
        with Wire(redis_server) as theirs, Wire(member.port) as ours:
            assert [one.call("AUTH", "alice", "secret") for one in (theirs, ours)] == [Status(b"OK")] * 2
            found = [one.call(*request) for one in (theirs, ours)]
            assert found[0] == found[1], request
    with client_at(redis_server) as there:
        there.execute_command("ACL", "DELUSER", "alice")


# Not compared: command families with a single row in our command table, and unsupported commands.
OTHERWISE = {
    *(
        b"client",
        b"config",
        b"command",
        b"cluster",
        b"latency",
        b"slowlog",
        b"migrate",
        b"lolwut",
        b"asking",
        b"readonly",
    ),
    *(b"readwrite", b"lastsave", b"object|help", b"xgroup|help", b"xinfo|help", b"memory|purge", b"module|list"),
}


def test_acl_categories_match_redis(shared: Members, redis_server: int) -> None:
    with Wire(redis_server) as there, Wire(shared.leader().port) as here:
        categories = there.call("ACL", "CAT")
        assert here.call("ACL", "CAT") == categories
        assert isinstance(categories, list)
        known = [
            set(client.call("ACL", "CAT", "fast")) | set(client.call("ACL", "CAT", "slow")) for client in (there, here)
        ]
        for category in categories:
            both = (known[0] & known[1]) - OTHERWISE
            theirs, ours = (set(client.call("ACL", "CAT", category)) & both for client in (there, here))
            assert ours == theirs, category


def test_acl_commands_report_the_current_rules(users: Members) -> None:
    with client_at(users.leader().port) as client:
        digest = hashlib.sha256(b"secret").hexdigest()
        found = client.acl_getuser("alice")
        assert found["passwords"] == [digest]
        assert found["keys"] == ["~app:*"]
        assert found["channels"] == ["&news*"]
        assert client.execute_command("ACL", "USERS") == [b"default", b"alice"]
        assert client.acl_getuser("nobody") is None
        assert client.acl_setuser("bob", enabled=True, nopass=True, categories=["+@all"], keys=["*"], channels=["*"])
        assert b"user bob on nopass ~* &* +@all" in client.execute_command("ACL", "LIST")


@pytest.mark.parametrize(
    "rules",
    [
        ("+foo",),
        ("~a b",),
        ("!abc",),
        ("<no",),
        ("allkeys", "~x"),
        ("allchannels", "&x"),
        ("+@nothing",),
        ("bla",),
    ],
)
def test_invalid_acl_rule_gets_the_same_error_as_in_redis(users: Members, redis_server: int, rules: tuple[str]) -> None:
    with Wire(redis_server) as theirs, Wire(users.follower().port) as ours:
        wanted = theirs.call("ACL", "SETUSER", "carol", *rules)
        assert isinstance(wanted, Error)
        assert ours.call("ACL", "SETUSER", "carol", *rules) == wanted
        assert ours.call("ACL", "GETUSER", "carol") is None


def test_follower_clients_read_their_own_acl_and_config_changes(users: Members) -> None:
    with Wire(users.follower().port) as wire:
        members_limit = wire.call("CONFIG", "GET", "maxmemory")[1]  # the default, to which 0 returns
        for _ in range(50):
            wire.pipeline("ACL SETUSER bob; ACL USERS; ACL DELUSER bob; ACL USERS")
            assert [wire.reply() for _ in range(4)][1::2] == [[b"default", b"alice", b"bob"], [b"default", b"alice"]]
            for policy in ("allkeys-lru", "noeviction"):
                wire.pipeline(f"CONFIG SET maxmemory-policy {policy}; CONFIG GET maxmemory-policy")
                assert [wire.reply(), wire.reply()] == [Status(b"OK"), [b"maxmemory-policy", policy.encode()]]
            for limit, shown in ((2**28, b"%d" % 2**28), (0, members_limit)):
                replies = wire.run(f"MULTI; CONFIG SET maxmemory {limit}; CONFIG GET maxmemory; EXEC")
                assert replies[-1] == [Status(b"OK"), [b"maxmemory", shown]]


def test_revoked_rights_apply_to_connected_clients(users: Members) -> None:
    with client_at(users.leader().port) as admin, Wire(users.follower().port) as wire:
        wire.call("AUTH", "alice", "secret")
        assert wire.call("SET", "app:1", "x") == Status(b"OK")
        admin.execute_command("ACL", "SETUSER", "alice", "-set")
        wait_until(lambda: isinstance(wire.call("SET", "app:1", "x"), Error))
        assert wire.call("GET", "app:1") == b"x"
        admin.execute_command("ACL", "DELUSER", "alice")
        wait_until(lambda: is_closed(wire))


def is_closed(wire: Wire) -> bool:
    try:
        wire.call("GET", "app:1")
    except EOFError, ConnectionError:
        return True
    return False


def test_default_users_password_applies_to_every_member(shared: Members) -> None:
    ports = [member.port for member in shared.members.values()]
    with Wire(ports[0]) as admin:
        assert admin.call("ACL", "SETUSER", "default", ">first", ">second") == Status(b"OK")
        try:
            for port in ports:
                with Wire(port) as wire:
                    wait_until(lambda port=port: refused(port))
                    assert wire.call("AUTH", "wrong") == Error(
                        b"WRONGPASS invalid username-password pair or user is disabled."
                    )
                    assert wire.call("AUTH", "second") == Status(b"OK")
                    assert wire.call("GET", "a") is None
        finally:
            assert admin.call("ACL", "SETUSER", "default", "nopass") == Status(b"OK")
    wait_until(lambda: not any(refused(port) for port in ports))


def refused(port: int) -> bool:
    with Wire(port) as wire:
        return isinstance(wire.call("GET", "a"), Error)


def test_client_list_is_rejected_in_a_transaction(shared: Members) -> None:
    with Wire(shared.leader().port) as wire:
        assert wire.call("MULTI") == Status(b"OK")
        assert isinstance(wire.call("CLIENT", "LIST"), Error)
        assert isinstance(wire.call("EXEC"), Error)
        assert wire.call("MULTI") == Status(b"OK")
        assert wire.call("PING") == Status(b"QUEUED")
        assert wire.call("EXEC") == [Status(b"PONG")]


@pytest.mark.parametrize(
    "request_",
    [
        ("SET", "a", "b"),
        ("MSET", "a", "b", "c", "d"),
        ("EVAL", "x", "2", "a", "b", "c"),
        ("EVAL", "x", "0"),
        ("PING",),
        ("GET",),
        ("FOO",),
        ("XREADGROUP", "GROUP", "streams", "b", "STREAMS", "x", "y", "1", "2"),
        ("SORT", "a", "BY", "store", "STORE", "b"),
        ("ZINTERSTORE", "a", "2", "b", "c", "AGGREGATE", "MAX"),
        ("LMPOP", "2", "a", "b", "LEFT"),
        ("BLMPOP", "0", "1", "a", "LEFT"),
        ("GEORADIUS", "a", "1", "1", "1", "m", "STORE", "b"),
        ("BITOP", "AND", "a", "b", "c"),
        ("OBJECT", "ENCODING", "a"),
    ],
    ids=lambda request_: request_[0],
)
def test_command_getkeys_matches_redis(shared: Members, redis_server: int, request_: tuple[str, ...]) -> None:
    with Wire(redis_server) as theirs, Wire(shared.leader().port) as ours:
        assert ours.call("COMMAND", "GETKEYS", *request_) == theirs.call("COMMAND", "GETKEYS", *request_)


def change(users: Members, *rules: str, at: str = "leader") -> None:
    """Change a user, and wait until every member has applied the change."""
    with Wire(getattr(users, at)().port) as admin:
        assert admin.call("ACL", "SETUSER", *rules) == Status(b"OK")
    users.local.converge()


def entered(port: int, name: str = "alice", password: str = "secret") -> Wire:
    wire = Wire(port)
    assert wire.call("AUTH", name, password) == Status(b"OK")
    return wire


def test_default_user_is_locked_out_after_its_last_password_is_removed(one: Member) -> None:
    with Wire(one.port) as admin:
        for rules in ((">first",), ("<first",), ("nopass",), ("resetpass",)):
            assert admin.call("ACL", "SETUSER", "default", *rules) == Status(b"OK")
            with Wire(one.port) as stranger:
                assert isinstance(stranger.call("GET", "a"), Error) is (rules != ("nopass",)), rules
        assert admin.call("ACL", "SETUSER", "default", "setting") == Status(b"OK")
        with Wire(one.port) as stranger:
            assert stranger.call("GET", "a") is None


def test_revoking_permissions_disconnects_blocked_and_subscribed_clients(users: Members) -> None:
    admin = users.leader().port
    change(users, "alice", "+blpop", "+subscribe")
    with entered(users.follower().port) as waiting, entered(users.follower().port) as hearing:
        waiting.send(encode("BLPOP", "app:queue", "0"))
        assert hearing.call("SUBSCRIBE", "news1") == [b"subscribe", b"news1", 1]
        wait_until(lambda: users.leader().core.gauges()["waiting"] == 1)
        change(users, "alice", "resetchannels")
        with pytest.raises((EOFError, ConnectionError)):
            hearing.reply()
        with Wire(admin) as wire:
            assert wire.call("ACL", "DELUSER", "alice") == 1
            wait_until(lambda: users.leader().core.gauges()["waiting"] == 0)
            assert wire.call("RPUSH", "app:queue", "topsecret") == 1
            with pytest.raises((EOFError, ConnectionError)):
                waiting.reply()
            assert wire.call("LLEN", "app:queue") == 1
            wire.call("DEL", "app:queue")


def test_revoking_permissions_disconnects_subscriber_on_a_busy_thread(users: Members) -> None:
    """The change is applied during a long read, so nothing wakes the thread after it."""
    with Wire(users.leader().port) as admin:
        admin.call("SET", "app:long", "ab" * 2500)
        for _ in range(3):
            change(users, "alice", "&news*")
            with entered(users.follower().port) as hearing:
                hearing.call("HELLO", 3)
                hearing.call("SUBSCRIBE", "news1")
                hearing.send(encode("LCS", "app:long", "app:long", "LEN"))
                assert admin.call("ACL", "SETUSER", "alice", "resetchannels") == Status(b"OK")
                with pytest.raises((EOFError, ConnectionError)):
                    hearing.until(None)
        admin.call("DEL", "app:long")


@pytest.mark.parametrize("at", ["leader", "follower"])
def test_transaction_permissions_are_checked_again_at_exec(users: Members, at: str) -> None:
    change(users, "alice", "+get")
    with entered(getattr(users, at)().port) as wire:
        assert wire.call("MULTI") == Status(b"OK")
        assert wire.call("SET", "app:late", "x") == Status(b"QUEUED")
        with Wire(users.leader().port) as admin:  # don't wait for the follower to get the new rules
            assert admin.call("ACL", "SETUSER", "alice", "-set") == Status(b"OK")
        (said,) = wire.call("EXEC")  # type: ignore[misc]
        assert bytes(said).startswith(b"NOPERM")
        assert wire.call("GET", "app:late") is None


def test_admin_commands_are_denied_without_dangerous_and_admin_categories(users: Members) -> None:
    change(users, "alice", "+@all", "-@dangerous", "-@admin")
    with entered(users.leader().port) as wire:
        for request in (
            ("CLIENT", "KILL", "TYPE", "normal"),
            ("CLIENT", "PAUSE", "1"),
            ("CLIENT", "LIST"),
            ("CONFIG", "GET", "*"),
        ):
            assert bytes(wire.call(*request)).startswith(b"NOPERM"), request  # type: ignore[arg-type]
        assert isinstance(wire.call("CLIENT", "ID"), int)


def test_client_kill_by_user(users: Members) -> None:
    with entered(users.leader().port) as alice, Wire(users.leader().port) as admin:
        assert admin.call("CLIENT", "KILL", "USER", "alice") == 1
        with pytest.raises((EOFError, ConnectionError)):
            alice.call("PING")
        assert admin.call("PING") == Status(b"PONG")


@pytest.mark.parametrize("at", ["leader", "follower"])
def test_deleting_own_user_replies_before_disconnecting(users: Members, at: str) -> None:
    port = getattr(users, at)().port
    change(users, "bob", "on", ">secret", "+@all", at=at)
    with entered(port, "bob") as wire:
        assert wire.call("ACL", "DELUSER", "bob") == 1
        wait_until(lambda: is_closed(wire))


@pytest.mark.usefixtures("soon_busy")
def test_a_user_with_limited_rights_can_kill_a_script(users: Members) -> None:
    change(users, "alice", "+@all", "-flushall", "~*")
    with entered(users.leader().port) as busy, entered(users.follower().port) as other:
        busy.send(encode("EVAL", "redis.call('set', 'app:1', 1) while true do end", "0"))
        assert wait_until(lambda: other.call("SCRIPT", "KILL") == Status(b"OK"))
        assert isinstance(busy.reply(), Error)


def test_a_client_cannot_act_as_another_user(users: Members) -> None:
    with Wire(users.follower().port) as wire:
        assert isinstance(wire.call("TENURE.AS", "alice", "GET", "app:1"), Error)
        assert isinstance(wire.call(*["TENURE.AS", "u"] * 1000, "EVAL", "return 1", "0"), Error)
        assert wire.call("PING") == Status(b"PONG")


def test_duplicate_key_pattern_is_removed_without_affecting_similar_ones(users: Members) -> None:
    with Wire(users.leader().port) as wire:
        wire.call("ACL", "SETUSER", "bob", "~ab", "~b~a", "~a~a", "~a", "~c", "~a", "~a")
        (line,) = (line for line in wire.call("ACL", "LIST") if line.startswith(b"user bob"))
        assert [word for word in line.split() if word.startswith(b"~")] == [b"~ab", b"~b~a", b"~a~a", b"~c", b"~a"]


def test_too_many_key_patterns_are_rejected(users: Members) -> None:
    with Wire(users.leader().port) as wire:
        assert b"Too many" in bytes(wire.call("ACL", "SETUSER", "bob", *[f"~{i}" for i in range(30_000)]))  # type: ignore[arg-type]
