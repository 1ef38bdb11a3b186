"""Publish and subscribe across all members, and keyspace events."""

import time
lazy from collections.abc import Iterator

import pytest
import redis
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire

from .cluster import client_at
lazy from .cluster import Members


def heard(subscriber: redis.client.PubSub, count: int) -> list[tuple[str, bytes | None, bytes, bytes]]:
    found: list[tuple[str, bytes | None, bytes, bytes]] = []

    def has_all() -> bool:
        while len(found) < count and (message := subscriber.get_message()):
            if message["type"] in ("message", "pmessage"):
                found.append((message["type"], message["pattern"], message["channel"], message["data"]))
        return len(found) == count

    wait_until(has_all, f"{count} messages arrive")
    return found


def test_subscribers_on_all_members_receive_messages_in_the_same_order(shared: Members) -> None:
    ports = [member.port for member in shared.members.values()]
    clients = [client_at(port) for port in ports]
    subscribers = [client.pubsub() for client in clients]
    for subscriber in subscribers:
        subscriber.psubscribe("ne[vw]s*")
        subscriber.subscribe("news")  # once other members see this, they have also seen the pattern
    wait_until(lambda: all(client.pubsub_numsub("news") == [(b"news", len(ports))] for client in clients))
    assert clients[1].pubsub_numpat() == 1
    for number in range(30):
        assert clients[number % 3].publish("news", number) == 2 * len(ports)
    told = [heard(subscriber, 60) for subscriber in subscribers]
    assert told[0] == told[1] == told[2]
    assert [one for one in told[0] if one[0] == "message"] == [
        ("message", None, b"news", b"%d" % number) for number in range(30)
    ]
    assert [one[1] for one in told[0] if one[0] == "pmessage"] == [b"ne[vw]s*"] * 30
    for subscriber, client in zip(subscribers, clients, strict=True):
        subscriber.close()
        client.close()
    with client_at(ports[0]) as client:
        wait_until(lambda: client.publish("news", "nobody") == 0)


def test_a_subscriber_reads_the_write_that_preceded_a_message(shared: Members) -> None:
    ports = shared.leader().port, shared.follower().port
    with client_at(ports[0]) as writer, client_at(ports[1]) as reader, reader.pubsub() as subscriber:
        subscriber.subscribe("changed")
        subscriber.get_message(timeout=HANG_S)
        for number in range(50):
            writer.set("value", number)
            writer.publish("changed", number)
            assert heard(subscriber, 1)[0][3] == b"%d" % number
            assert reader.get("value") == b"%d" % number


def test_subscribed_client_is_restricted_to_pubsub_commands(shared: Members) -> None:
    with Wire(shared.leader().port) as wire:
        assert wire.call("SUBSCRIBE", "a") == [b"subscribe", b"a", 1]
        assert isinstance(wire.call("GET", "a"), Error)
        assert wire.call("PING") == [b"pong", b""]
        assert wire.call("UNSUBSCRIBE") == [b"unsubscribe", b"a", 0]
        assert wire.call("GET", "none") is None
        assert wire.call("SSUBSCRIBE", "s") == [b"ssubscribe", b"s", 1]
        assert wire.call("RESET") == Status(b"RESET")
        assert wire.call("SPUBLISH", "s", "m") == 0


@pytest.fixture
def telling(shared: Members) -> Iterator[Members]:
    """A group with keyspace events enabled."""
    with client_at(shared.follower().port) as client:
        client.flushall()
        client.config_set("notify-keyspace-events", "KEA")
        yield shared
        client.config_set("notify-keyspace-events", "")


def test_every_member_publishes_keyspace_events(telling: Members, redis_server: int) -> None:
    told = []
    with client_at(redis_server) as there:
        there.flushall()
        there.config_set("notify-keyspace-events", "KEA")
    for port, others in ((telling.leader().port, telling.follower().port), (redis_server, redis_server)):
        with client_at(port) as client, client_at(others) as listener, listener.pubsub() as subscriber:
            subscriber.psubscribe("__key*__:*")
            subscriber.get_message(timeout=HANG_S)
            client.set("a", 1)
            client.incr("a")
            client.expire("a", 100)
            client.rename("a", "b")
            client.delete("b", "none")
            client.rpush("list", 1, 2)
            client.lpop("list")
            client.lpop("list")
            client.hset("hash", "f", "v")
            client.sadd("set", 1)
            client.zadd("sorted", {"m": 1})
            client.set("short", 1, px=30)
            time.sleep(0.05)  # let the key expire
            client.get("short")
            told.append([(channel, text) for _, _, channel, text in heard(subscriber, 32)])
    assert told[0] == told[1]
    assert client.config_get("notify-keyspace-events")


def test_keyspace_events_are_off_by_default(shared: Members) -> None:
    with client_at(shared.leader().port) as client, client.pubsub() as subscriber:
        assert client.config_get("notify-keyspace-events") == {"notify-keyspace-events": ""}
        subscriber.psubscribe("__key*__:*")
        subscriber.get_message(timeout=HANG_S)
        client.set("a", 1)
        client.publish("__keyspace@0__:end", "end")
        assert [one[3] for one in heard(subscriber, 1)] == [b"end"]
        with pytest.raises(redis.ResponseError, match="Invalid event class"):
            client.config_set("notify-keyspace-events", "?")


@pytest.mark.parametrize("mode", ["OFF", "SKIP"])
def test_subscription_confirmations_are_sent_despite_client_reply_off(
    shared: Members, redis_server: int, mode: str
) -> None:
    received = []
    for port in (shared.leader().port, redis_server):
        with Wire(port) as wire:
            wire.call("HELLO", 3)
            wire.pipeline(f"CLIENT REPLY {mode}; SUBSCRIBE a b; PING; UNSUBSCRIBE a; CLIENT REPLY ON; ECHO end")
            received.append(wire.until(b"end"))
    assert received[0] == received[1]
