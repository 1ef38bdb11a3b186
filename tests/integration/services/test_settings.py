"""Settings objects follow their keys, and never show an invalid or half-written state."""

import asyncio
import copy
import enum
import threading
from dataclasses import asdict, dataclass, field, make_dataclass, replace
from datetime import date
from typing import Literal

import pydantic
import pytest
import redis
from tests.integration.cli.processes import wait_until
from tests.ports import free_addresses

from tenure.errors import Closed, InvalidArgument

from .programs import run_program


@dataclass(frozen=True, slots=True)
class Plain:
    seats: int
    beta: bool = False
    version: str = ""
    hosts: list[str] = field(default_factory=list)


class Validated(pydantic.BaseModel):
    seats: int
    beta: bool = False
    version: str = ""
    hosts: list[str] = []


Colour = enum.Enum("Colour", {"RED": "red"})


@pytest.mark.parametrize("model", [Plain, Validated])
def test_settings_follow_their_keys(store, model, caplog):
    with pytest.raises(InvalidArgument, match=r"'app/'.*seats"):
        store.settings("app/", model)
    store.set_many({"app/seats": b"3", "app/version": b"1.10", "app/of_the_next_release": b"?"})
    settings = store.settings("app/", model)
    first = copy.copy(settings)
    assert isinstance(settings, model)
    assert settings == model(seats=3, version="1.10")
    assert asyncio.run(store.aio.settings("app/", model)) is settings
    with pytest.raises(AttributeError, match="read-only"):
        settings.beta = True

    store.json.set_many({"app/beta": True, "app/hosts": ["a"]})
    wait_until(lambda: settings.beta, "the change arrives")
    assert (settings.hosts, first.hosts) == (["a"], [])

    store["app/seats"] = b"a secret"
    wait_until(lambda: "seats" in caplog.text, "the mistake is logged")
    assert settings.seats == 3
    assert "a secret" not in caplog.text

    store.json["app/seats"] = 4
    del store["app/beta"]
    wait_until(lambda: settings.seats == 4 and not settings.beta, "the default is back")


def test_no_instance_shows_half_of_a_write(store):
    built = []

    @dataclass
    class Range:
        low: int = 0
        high: int = 0

        def __post_init__(self):
            built.append((self.low, self.high))

    settings = store.settings("app/", Range)
    for number in range(1, 31):
        store.json.set_many({"app/low": number, "app/high": number})
    wait_until(lambda: settings.low == 30, "the last change arrives")
    assert all(low == high for low, high in built)


def test_the_thread_survives_a_flush_and_ends_with_the_store(addresses, connect):
    store, others = connect(), set(threading.enumerate())
    store.json["app/seats"] = 1
    settings = store.settings("app/", Plain)
    (thread,) = (one for one in set(threading.enumerate()) - others if one.name == "tenure-settings")
    with redis.Redis.from_url(f"redis://{addresses.split(',')[0]}") as client:
        client.flushall()
    store.json["app/seats"] = 2
    wait_until(lambda: settings.seats == 2, "it reads everything again")
    store.close()
    wait_until(lambda: not thread.is_alive(), "the thread ends")
    assert settings.seats == 2


@pytest.mark.parametrize(
    ("hint", "stored", "expected", "wrong"),
    [
        (int, b"1", 1, b"true"),
        (bool, b"true\r\n", True, b"1"),
        (float, b"2", 2.0, b'"2"'),
        (int | None, b"null", None, b"x"),
        (Literal["a", "b"], b"b", "b", b"c"),
        (Colour, b'"red"', Colour.RED, b"RED"),
        (tuple[int, ...], b"[1]", (1,), b'["1"]'),
        (frozenset[str], b'["a"]', frozenset("a"), b"a"),
        (dict[str, Plain], b'{"a": {"seats": 1}}', {"a": Plain(1)}, b'{"a": {}}'),
    ],
)
def test_the_types_of_a_dataclass(connect, hint, stored, expected, wrong):
    store, model = connect(), make_dataclass("Model", [("value", hint)])
    store.set_many({"good/value": stored, "bad/value": wrong})
    assert repr(store.settings("good/", model).value) == repr(expected)
    with pytest.raises(InvalidArgument, match="value: "):
        store.settings("bad/", model)


@pytest.mark.parametrize("model", [dict, Plain(1), make_dataclass("Dated", [("day", date, None)])])
def test_an_unsupported_model_is_refused_at_once(connect, model):
    with pytest.raises(InvalidArgument, match=r"^model: "):
        connect().settings("app/", model)


def test_a_forked_child_follows_the_keys_too(addresses):
    program = """
        from dataclasses import make_dataclass
        settings = store.settings("app/", make_dataclass("Model", [("n", int, 0)]))
        if os.fork():
            assert os.wait()[1] == 0
        else:
            store.json["app/n"] = 1
            assert settings.n == 1
            store.json["app/n"] = 2
        while settings.n != 2:
            time.sleep(0.01)
        os.write(1, b"current ")
    """
    assert run_program(addresses, program).split() == ["current", "current"]


def test_a_child_that_is_forked_during_an_outage_has_its_parents_values_until_it_is_over(tmp_path):
    address = free_addresses([1])[1]
    program = f"""
        from dataclasses import make_dataclass
        with tenure.open({str(tmp_path)!r}, redis={address!r}):
            store.json["app/n"] = 1
            settings = store.settings("app/", make_dataclass("Model", [("n", int, 0)]))
        if os.fork():
            assert os.wait()[1] == 0
        else:
            assert settings.n == 1
            with tenure.open({str(tmp_path)!r}, redis={address!r}) as member:
                member.json["app/n"] = 2
                while settings.n != 2:
                    time.sleep(0.01)
    """
    run_program(address, program)


@pytest.mark.parametrize("error", [Closed("no process has taken over"), RuntimeError("can't start new thread")])
def test_settings_stay_current_after_a_watch_has_ended_in_an_open_store(connect, caplog, error):
    store = connect()

    def fail_once(*arguments, **options):
        del store.watch
        raise error

    store.watch = fail_once
    store.json["app/seats"] = 1
    settings = store.settings("app/", Plain)
    store.json["app/seats"] = 2
    wait_until(lambda: settings.seats == 2, "the change arrives")
    assert f"the settings below 'app/' may be out of date: {error}" in caplog.text


def test_the_functions_of_dataclasses_accept_the_object(connect):
    store = connect()
    store.json["app/seats"] = 1
    settings = store.settings("app/", Plain)
    assert asdict(settings) == asdict(Plain(1))
    assert replace(settings, beta=True) == Plain(1, beta=True)
