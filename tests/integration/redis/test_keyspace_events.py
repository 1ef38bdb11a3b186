"""Each command emits the same keyspace events as in redis-server, in the same order."""

import contextlib
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.timing import STABLE
from tests.harness.wire import Wire, parse

import tenure

lazy from .cluster import Members

END = [b"pmessage", b"*", b"end", b""]
FAMILIES = {
    "strings": """
        SET k v GET; SET k 4 PX 900000; SET k 5 KEEPTTL; SET k 6 NX; DECRBY k 2; INCRBYFLOAT k 0.5; PSETEX p 900000 v;
        GETEX k; GETEX k PERSIST; GETEX k PERSIST; GETEX k EXAT 9999999999; GETEX k EXAT 9999999999; GETEX k EXAT 1;
        GETEX k; GETDEL k; GETSET k v; GETDEL k; MSET k 1 k 2 j 3; MSETNX k 1 i 2; SETNX i 1; APPEND n ''; MGET x k y;
        SETRANGE r 2 ''; SETRANGE r 2 x; STRLEN x; LCS x y; SETBIT b 3 1; SETBIT b 3 1; BITFIELD f SET u4 0 3;
        BITFIELD f SET u4 0 3; BITFIELD f INCRBY u4 0 1; BITFIELD x GET u4 0; BITFIELD_RO x GET u4 0 GET u4 4;
        BITOP OR o b x; BITOP OR o x; PFADD h a; PFADD h a; PFMERGE g h x; PFCOUNT x""",
    "keys": """
        MSET k 1 j 2; PEXPIRE k 900000; EXPIREAT k 9999999999; EXPIREAT k 9999999999; EXPIRE k 5 NX; PERSIST k;
        PERSIST k; RENAME k k; RENAME k j; RENAMENX j i; COPY i j; COPY i j; COPY i j REPLACE; COPY i j DB 2; COPY x y;
        MOVE i 3; PEXPIREAT j 1; MSET k 1 j 2; UNLINK k x j; EXISTS x y; TTL x; TYPE x; TOUCH x; DUMP x; KEYS *;
        OBJECT ENCODING x; MEMORY USAGE x; RPUSH l 2 1; SORT l BY w* STORE s; SORT l STORE s; SORT x STORE s;
        SWAPDB 0 2; FLUSHDB""",
    "lists": """
        LPUSHX l a; RPUSH l a b c d e f g h; RPUSHX l i; LTRIM l 0 -1; LMOVE l l LEFT RIGHT; BLMOVE l m LEFT LEFT 1;
        RPOPLPUSH m m; BRPOPLPUSH m l 1; LMPOP 2 x l RIGHT; BLMPOP 1 1 l LEFT COUNT 2; BRPOP x l 1; LPOP l 0; RPOP l 2;
        LINSERT l AFTER none a; LSET l 0 z; LREM l 0 none; LTRIM l 5 1; LPUSH l a; LREM l 0 a; LLEN l; LPOP l""",
    "sets": """
        SADD s a b c; SADD s a; SMOVE s t a; SADD t b; SMOVE s t b; SMOVE s s c; SMOVE s t c; SUNIONSTORE u t x;
        SINTERSTORE u t t; SDIFFSTORE u t t; SINTERSTORE u x; SPOP t 9; SMEMBERS t; SUNION x y""",
    "hashes": "HMSET h a 1 b 2; HSETNX h a 2; HINCRBY g a 1; HINCRBYFLOAT g a 0.5; HDEL h x; HDEL h a b; HGET h a",
    "sorted sets": """
        ZADD z XX 1 a; ZADD z 1 a 2 b 3 c 4 d 5 e; ZADD z 1 a; ZADD z INCR 1 a; ZINCRBY z 0 a; ZINCRBY y 1 a;
        ZMPOP 1 y MAX; BZMPOP 1 1 z MIN; BZPOPMAX z 1; ZUNIONSTORE u 2 z x; ZRANGESTORE u z 0 0; ZRANGESTORE u x 0 0;
        ZDIFFSTORE u 1 z; ZINTERSTORE u 2 z x; ZREMRANGEBYSCORE z 8 9; ZREMRANGEBYRANK z 0 -1; ZSCORE z a;
        GEOADD g 8 50 a; GEORADIUS g 8 50 1 km STORE r; GEORADIUSBYMEMBER g a 1 km STOREDIST r;
        GEOSEARCHSTORE r g FROMLONLAT 8 50 BYBOX 1 1 km; GEORADIUS g 0 0 1 km STORE r; GEOPOS x a""",
    "streams": """
        XGROUP CREATE s g $ MKSTREAM; XADD s MAXLEN 2 1-0 f v; XADD s 2-0 f v; XADD s MAXLEN 2 3-0 f v;
        XREADGROUP GROUP g a COUNT 1 STREAMS s >; XREADGROUP GROUP g a STREAMS s >; XCLAIM s g b 0 2-0;
        XAUTOCLAIM s g c 0 0; XACK s g 2-0; XGROUP CREATECONSUMER s g d; XGROUP CREATECONSUMER s g d;
        XGROUP DELCONSUMER s g d; XGROUP DELCONSUMER s g d; XGROUP SETID s g -; XGROUP DESTROY s g; XGROUP DESTROY s g;
        XTRIM s MINID 1; XTRIM s MINID 3; XDEL s 3-0; XSETID s 8-0; XLEN x; XREAD STREAMS x 0; XACK x g 1-0;
        XCLAIM x g a 0 1-0; XREADGROUP GROUP g a STREAMS x >""",
    "scripts and transactions": """
        EVAL "redis.call('GET', 'x') redis.call('RPUSH', 'l', 1) redis.call('LMOVE', 'l', 'm', 'LEFT', 'LEFT')" 0;
        EVAL_RO "return redis.call('GET', 'x')" 0; MULTI; GET k; INCR k; DEL k; INCR k; EXEC""",
}


@pytest.fixture(scope="module")
def io_threads() -> int:
    """Run without I/O threads, since they do not affect events."""
    return 0


@contextlib.contextmanager
def listening(port: int, letters: str) -> Iterator[tuple[Wire, Wire]]:
    with Wire(port) as client, Wire(port) as subscriber:
        client.run(f"FLUSHALL; CONFIG SET notify-keyspace-events {letters}; DBSIZE")
        subscriber.call("PSUBSCRIBE", "*")
        try:
            yield client, subscriber
        finally:
            client.run("CONFIG SET notify-keyspace-events ''")


def events_of(port: int, letters: str, commands: str) -> list[object]:
    """Return each command's events, followed by a marker that names the command."""
    with listening(port, letters) as (client, subscriber):
        for words in parse(commands):
            client.call(*words)
            client.call("PUBLISH", "after", " ".join(words))
        client.call("PUBLISH", "end", "")
        return subscriber.until(END)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("letters", ["EAnm", "Kg", "E$lz"])
def test_keyspace_events_match_redis(shared: Members, redis_server: int, family: str, letters: str) -> None:
    commands = FAMILIES[family]
    assert events_of(shared.follower().port, letters, commands) == events_of(redis_server, letters, commands)


def test_restore_events_match_redis(shared: Members, redis_server: int) -> None:
    events = []
    for port in (shared.leader().port, redis_server):
        with listening(port, "EAnm") as (client, subscriber):
            dump = client.run("RPUSH l a b; DUMP l")[1]
            assert isinstance(dump, bytes)
            client.call("RESTORE", "r", 900000, dump)
            client.call("RESTORE", "r", 0, dump, "REPLACE")
            client.call("RESTORE", "r", 1, dump, "REPLACE", "ABSTTL")
            client.call("PUBLISH", "end", "")
            events.append(subscriber.until(END))
    assert events[0] == events[1]


def test_python_transaction_emits_keyspace_events(tmp_path: Path) -> None:
    port = free_port()
    with (
        tenure.open(tmp_path, redis=f"127.0.0.1:{port}", config=STABLE) as store,
        listening(port, "KA") as (client, subscriber),
    ):
        store.run(lambda transaction: transaction.set("k", b"v"))
        client.run("LPUSH l a; PUBLISH end ''")
        assert subscriber.until(END) == [
            [b"pmessage", b"*", b"__keyspace@0__:k", b"set"],
            [b"pmessage", b"*", b"__keyspace@0__:l", b"lpush"],
        ]
