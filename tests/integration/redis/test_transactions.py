"""MULTI, EXEC, DISCARD and WATCH, and 16 databases: on the leader and on a follower, against redis-server."""

import subprocess
import threading

import pytest
import redis
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S
from tests.harness.wire import Error, Status, Wire, encode, parse

from .cluster import ENDLESS_S, client_at
lazy from .cluster import Members

CONVERSATIONS = [
    [("MULTI",), ("SET", "a", 1), ("INCR", "a"), ("GET", "a"), ("EXEC",), ("GET", "a")],
    [("MULTI",), ("SET", "a", "x"), ("INCR", "a"), ("LPUSH", "a", 1), ("GET", "a"), ("EXEC",)],
    [("MULTI",), ("SET", "a", 1), ("NOSUCH",), ("EXEC",), ("GET", "a"), ("EXEC",)],
    [("MULTI",), ("SET", "a"), ("EXEC",), ("DISCARD",)],
    [("MULTI",), ("MULTI",), ("SET", "a", 2), ("WATCH", "a"), ("EXEC",)],
    [("MULTI",), ("SET", "a", 3), ("DISCARD",), ("GET", "a"), ("DISCARD",)],
    [("WATCH", "a", "b"), ("SET", "a", 1), ("MULTI",), ("SET", "b", 2), ("EXEC",), ("GET", "b")],
    [("WATCH", "a"), ("SET", "a", 1), ("UNWATCH",), ("MULTI",), ("SET", "b", 2), ("EXEC",), ("GET", "b")],
    [("SET", "a", 1), ("WATCH", "a"), ("MULTI",), ("GET", "a"), ("EXEC",), ("MULTI",), ("PING",), ("EXEC",)],
    [("MULTI",), ("SELECT", 3), ("SET", "a", "three"), ("SELECT", 0), ("GET", "a"), ("ECHO", "me"), ("EXEC",)],
    [("SELECT", 3), ("SET", "a", 1), ("SELECT", 0), ("GET", "a"), ("MOVE", "a", 3), ("SWAPDB", 0, 3), ("GET", "a")],
    [("MULTI",), ("BLPOP", "none", 0), ("BLMOVE", "none", "b", "LEFT", "LEFT", 0), ("EXEC",)],
    [("MULTI",), ("EXEC",), ("SELECT", 15), ("FLUSHDB",), ("SELECT", 16), ("SELECT", -1), ("SELECT", 0)],
    parse("SET a 1; MULTI; SELECT 3; CLIENT SETNAME x; SUBSCRIBE c; DISCARD; GET a; CLIENT GETNAME"),
    parse("WATCH a; SET a 1; MULTI; SELECT 3; PSUBSCRIBE c; EXEC; GET a"),
    parse("MULTI; SUBSCRIBE c; HSET h f v; HGETALL h; UNSUBSCRIBE c; UNWATCH; PSUBSCRIBE d; EXEC; PING; HLEN h"),
    parse("MULTI; SELECT 2; SELECT 99; SET a 1; EXEC; GET a; MULTI; SAVE; EXEC"),
    parse(
        "MULTI; CONFIG SET notify-keyspace-events ''; CONFIG SET timeout 0; CONFIG SET notify-keyspace-events ?; EXEC"
    ),
    parse("EXEC 0; WATCH a; MULTI; SET b 1; EXEC 0; GET b; SET a 1; MULTI; GET a; EXEC"),
    parse("SADD s a; SADD t a; WATCH t; SMOVE s t a; SADD t a; SREM t b; COPY t u; PERSIST t; MULTI; EXEC"),
]


@pytest.mark.parametrize("conversation", CONVERSATIONS, ids=lambda c: "-".join(words[0].lower() for words in c[:4]))
@pytest.mark.parametrize("protocol", [2, 3])
def test_transaction_replies_match_redis(
    shared: Members, redis_server: int, conversation: list[tuple[object, ...]], protocol: int
) -> None:
    for port in (shared.leader().port, shared.follower().port):
        for pipelined in (False, True):
            replies = []
            for one in (port, redis_server):
                with Wire(one) as wire:
                    wire.call("HELLO", protocol)
                    wire.call("FLUSHALL")
                    if pipelined:
                        wire.send(b"".join(encode(*words) for words in conversation))
                        replies.append([wire.reply() for _ in conversation])
                    else:
                        replies.append([wire.call(*words) for words in conversation])
            assert replies[0] == replies[1]


def test_concurrent_increments_with_watch_lose_no_update(shared: Members) -> None:
    turns, counters = 25, 4
    with client_at(shared.leader().port) as client:
        client.set("total", 0)

    def raise_total(port: int) -> None:
        with client_at(port) as client:
            for _ in range(turns):
                while True:
                    with client.pipeline() as pipe:
                        pipe.watch("total")
                        total = int(pipe.get("total"))  # type: ignore[arg-type]
                        pipe.multi()
                        pipe.set("total", total + 1)
                        try:
                            pipe.execute()
                            break
                        except redis.WatchError:
                            continue

    ports = [shared.leader().port, shared.follower().port] * (counters // 2)
    threads = [threading.Thread(target=raise_total, args=(port,)) for port in ports]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    with client_at(shared.follower().port) as client:
        assert client.get("total") == b"%d" % (turns * counters)


def test_readers_never_see_a_partial_transaction(shared: Members) -> None:
    stop = threading.Event()

    def write() -> None:
        with client_at(shared.leader().port) as client:
            number = 0
            while not stop.is_set():
                number += 1
                client.pipeline().mset({"one": number, "two": number}).incrby("one", 0).set("two", number).execute()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for port in (shared.leader().port, shared.follower().port):
            with client_at(port) as client:
                for _ in range(300):
                    one, two = client.mget("one", "two")
                    assert one == two
    finally:
        stop.set()
        writer.join(HANG_S)


def test_failed_select_keeps_the_current_database(shared: Members) -> None:
    with Wire(shared.leader().port) as wire:
        assert wire.call("SET", "here", 1) == Status(b"OK")
        for wrong in (("SELECT", 16), ("SELECT", "x"), ("SELECT",), ("SELECT", 0, 1)):
            assert isinstance(wire.call(*wrong), Error)
            assert wire.call("GET", "here") == b"1"
    cli = installed("redis-cli")
    done = subprocess.run(
        [cli, "-p", str(shared.leader().port), "-n", "1", "flushdb"],
        capture_output=True,
        check=False,
        text=True,
        timeout=HANG_S,
    )
    assert done.stdout == "OK\n"
    with Wire(shared.leader().port) as wire:
        assert wire.call("GET", "here") == b"1"


def test_subscribe_inside_multi_receives_all_later_messages(shared: Members) -> None:
    for member in (shared.leader(), shared.follower()):
        with Wire(member.port) as wire:
            wire.call("GET", "fence")  # catch up, or the follower could deliver the previous message
            wire.run("MULTI; SUBSCRIBE news; PSUBSCRIBE n*; PUBLISH other 0; PUBLISH news 1; EXEC")
            assert wire.reply() == [b"message", b"news", b"1"]
            assert wire.reply() == [b"pmessage", b"n*", b"news", b"1"]
            assert wire.call("PING") == [b"pong", b""]


def test_read_only_transaction_runs_during_client_pause_write(shared: Members) -> None:
    with Wire(shared.leader().port) as wire:
        assert wire.run(f"CLIENT PAUSE {ENDLESS_S * 1000} WRITE; MULTI; GET unset; EXEC; CLIENT UNPAUSE")[3] == [None]


def test_transaction_reply_limit_applies_to_connection_commands(shared: Members) -> None:
    with Wire(shared.leader().port) as subscriber, Wire(shared.leader().port) as wire:
        subscriber.call("SUBSCRIBE", b"x" * (4 << 20))
        replies = wire.run("MULTI;" + "PUBSUB CHANNELS;" * 18 + "SET a 1; EXEC")[-1]
    assert isinstance(replies, list)
    assert replies[-2:] == [Error(b"ERR not executed: the transaction's reply is too large"), Status(b"OK")]
