"""Correctness and cost of tracking a client's subscriptions."""

import random
import time

import pytest
from tests.harness.speed import took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until
from tests.harness.wire import Wire, encode

import tenure


@pytest.fixture
def port(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as store:
        store["ready"] = b""
        yield int(store.engine.redis_address.rpartition(":")[2])


def test_random_subscribes_and_unsubscribes_agree_with_a_model(port):
    chance = random.Random(1)
    names = [b"", b"\0", b"long" * 100, *(b"%d" % number for number in range(30))]
    with Wire(port) as observer:
        with Wire(port) as first, Wire(port) as second:
            models = {wire: {b"": {}, b"p": {}, b"s": {}} for wire in (first, second)}
            for _ in range(1000):
                wire, kind = chance.choice([first, second]), chance.choice([b"", b"p", b"s"])
                model, subscribes = models[wire], chance.random() < 0.5
                verb = kind + (b"subscribe" if subscribes else b"unsubscribe")
                chosen = chance.choices(names, k=chance.randint(int(subscribes), 8))
                wire.send(encode(verb, *chosen))
                for name in chosen or list(model[kind]) or [None]:
                    if subscribes:
                        model[kind][name] = True
                    else:
                        model[kind].pop(name, None)
                    count = len(model[b"s"]) if kind == b"s" else len(model[b""]) + len(model[b"p"])
                    assert wire.reply() == [verb, name, count]
                assert set(observer.call("PUBSUB", "CHANNELS")) == {*models[first][b""], *models[second][b""]}
        wait_until(lambda: observer.run("PUBSUB CHANNELS; PUBSUB SHARDCHANNELS; PUBSUB NUMPAT") == [[], [], 0])


def one_command(verb, channels):
    return encode(verb, *channels)


def command_per_channel(verb, channels):
    return b"".join(encode(verb, channel) for channel in channels)


@pytest.mark.speed
@pytest.mark.parametrize("request_for", [one_command, command_per_channel])
@pytest.mark.parametrize("verb", ["SUBSCRIBE", "UNSUBSCRIBE"])
def test_cost_is_proportional_to_the_number_of_channels(port, verb, request_for):
    def server_time_s(count):
        channels, spent_s = [b"channel:%05d" % number for number in range(count)], {}
        with Wire(port) as wire:
            for command, order, left in (("SUBSCRIBE", channels, count), ("UNSUBSCRIBE", channels[::-1], 0)):
                before_s = time.process_time() - time.thread_time()
                wire.send(request_for(command, order))
                assert [wire.reply() for _ in order][-1][2] == left
                spent_s[command] = time.process_time() - time.thread_time() - before_s
        return spent_s[verb]

    few_s, many_s = (min(server_time_s(count) for _ in range(3)) for count in (1000, 10_000))
    took_less(many_s, 30 * few_s)
