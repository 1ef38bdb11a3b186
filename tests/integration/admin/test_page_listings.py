"""The routes through which the admin page reaches every row and every part of a value, and undoes an edit."""

import contextlib
from dataclasses import make_dataclass

import pytest
import redis
from tests.harness.waiting import HANG_S, wait_until

import tenure.admin
from tenure._observation import service
from tenure._services.schedules.records import Record
from tenure.admin import recent_reads, values

from .endpoints import BEARER, TOKEN, ask


def names_on_all_pages(endpoint, listing, prefix=""):
    names, total = [], 1
    while len(names) < total:
        answer = ask(endpoint, "/page/service", {listing: {"prefix": prefix, "offset": len(names)}}, BEARER)[1]
        assert answer["pages"][listing]["offset"] == len(names)
        names += [row.get("name", row.get("key")) for row in answer[listing]]
        total = answer["pages"][listing]["total"]
    return names


@pytest.mark.parametrize("has_replica", [True, False])
def test_every_listing_can_be_paged_and_searched(member, monkeypatch, has_replica):
    for name in ("PAGE_SIZE", "MAX_SCHEDULES", "MAX_SETTINGS"):
        monkeypatch.setattr(service, name, 2)
    monkeypatch.setattr("tenure.admin.page_groups.INSPECT_TIMEOUT_S", HANG_S)
    names = ["a\n1", "a\n2", "a\n3", "b", "c"]
    shown = [name.replace("\n", r"\n") for name in names]
    with contextlib.ExitStack() as stack:
        store = member if has_replica else stack.enter_context(tenure.connect(member.engine.redis_address))
        endpoint = stack.enter_context(tenure.admin.serve(store, token=TOKEN))
        member["tenure:schedule:a damaged record"] = b"{"
        for name, take in zip(
            names, (member.elected, member.lock, *[lambda name: member.semaphore(name, 2)] * 3), strict=True
        ):
            stack.enter_context(take(name))
            member[f"tenure:schedule:{name}"] = Record(1, "done", 1, 1, None, "03:00", "UTC").encode()
            member.settings(name, make_dataclass("Model", [("_", int, 0)]))
            assert not member.limit(name, 0, per=60)

        def is_complete():
            pages = ask(endpoint, "/page/service", {}, BEARER)[1]["pages"]
            return pages["settings"]["total"] == pages["limits"]["total"] == len(names)

        wait_until(is_complete)
        for listing in ("schedules", "settings", "limits", "locks"):
            for prefix, expected in (("", shown), (r"a\n", shown[:3]), ("d", [])):
                assert [name.rstrip("_") for name in names_on_all_pages(endpoint, listing, prefix)] == expected
        beyond = ask(endpoint, "/page/service", {"locks": {"offset": 2**52}}, BEARER)[1]
        assert ([row["name"] for row in beyond["locks"]], beyond["pages"]["locks"]["offset"]) == (["c"], 4)
        assert names_on_all_pages(endpoint, "locks", r"\x00") == []  # internal locks stay hidden


def test_every_key_is_found_by_the_name_that_the_page_shows(member, member_page):
    keys = [b"\0\t", b"\xa0", "\xa0\u202e\U000e0001".encode(), rb"App\new\x41", b"\xed\xa0\x80", "é".encode() * 999]
    member.set_many(dict.fromkeys(keys, b""))
    for row in ask(member_page, "/page/keys", {}, BEARER)[1]["keys"]:
        assert row in ask(member_page, "/page/keys", {"prefix": row["name"]}, BEARER)[1]["keys"]


def test_pages_of_keys_continue_across_the_readings_of_an_escape(member, member_page):
    keys = [b"%b%02d" % (start, number) for start in (b"\n", rb"\n") for number in range(40)]
    member.set_many(dict.fromkeys(keys, b""))
    pages = [ask(member_page, "/page/keys", {"prefix": r"\n", "offset": at}, BEARER)[1] for at in (0, 50)]
    assert [bytes.fromhex(row["id"]) for page in pages for row in page["keys"]] == keys


def test_values_of_every_type_are_read_whole_in_parts(member, member_page, monkeypatch):
    def read(key):
        text, part = "", {"next": {}}
        while part["next"] is not None:
            part = ask(member_page, "/page/value", {"id": key.hex(), "database": 2, **part["next"]}, BEARER)[1]
            text += part["text"]
        return text

    monkeypatch.setattr(values, "PART_BYTES", 7)
    monkeypatch.setattr(values, "PART_ELEMENTS", 10)
    items = [f"{number:02}" for number in range(30)]
    with redis.Redis.from_url(f"redis://{member.engine.redis_address}/2") as client:
        client.set("text", "€uro\n".encode() * 5 + b"\xff")
        client.rpush("list", *items)
        client.sadd("set", *items)
        client.zadd("sorted", {item: int(item) for item in items})
        client.hset("hash", mapping=dict.fromkeys(items, "x"))
        assert read(b"text") == "€uro\n" * 5 + r"\xff"
        assert read(b"list").split() == sorted(read(b"set").split()) == items
        assert read(b"sorted").splitlines() == [f"{item}: {int(item)}" for item in items]
        assert sorted(read(b"hash").splitlines()) == [f"{item}: x" for item in items]
        client.hset("urls", "shop", "app:secret@db/shop")
        client.zadd("ranked urls", {"app:secret@db": 1})
        assert (read(b"urls"), read(b"ranked urls")) == ("shop: app:**********@db/shop\n", "app:**********@db: 1\n")

        request = {"id": b"text".hex(), "database": 2}
        first = ask(member_page, "/page/value", request, BEARER)[1]
        client.append("text", "!")
        assert ask(member_page, "/page/value", request | first["next"], BEARER)[0] == 409
        assert ask(member_page, "/page/value", request | {"database": 16}, BEARER)[0] == 400
        assert ask(member_page, "/page/value", request | {"database": 0}, BEARER)[0] == 404


def test_harmful_edits_are_refused_and_restoring_never_overwrites_another_change(member, member_page):
    def edit(value):
        row = ask(member_page, "/page/service", {}, BEARER)[1]["settings"][0]
        return ask(member_page, "/page/setting", {"id": row["id"], "digest": row["digest"], "value": value}, BEARER)[0]

    def restore():
        return ask(member_page, "/page/restore", {"id": b"a/terms".hex()}, BEARER)[0]

    member.set("a/terms", terms := b"too long to edit " * 1000, ex=1000)
    member.settings("a/", make_dataclass("Model", [("terms", str)]))
    wait_until(lambda: ask(member_page, "/page/service", {}, BEARER)[1]["settings"])
    assert (edit(""), edit(None), restore(), member["a/terms"]) == (400, 400, 409, terms)
    assert (edit("short"), restore(), restore(), member["a/terms"]) == (200, 200, 409, terms)
    assert member.ttl("a/terms") < 1010
    assert edit("short") == 200
    member["a/terms"] = b"changed elsewhere"
    assert (restore(), member["a/terms"]) == (409, b"changed elsewhere")


def test_recent_reads_count_python_and_redis_and_forget_old_reads(member, member_page, monkeypatch):
    def recent():
        return sum(ask(member_page, "/status")[1]["recent_reads"].values())

    monkeypatch.setattr(recent_reads, "WINDOW_S", 3600)
    with redis.Redis.from_url(f"redis://{member.engine.redis_address}") as client:
        for _ in range(20):
            assert member.get("key") is client.get("key") is None
    wait_until(lambda: recent() >= 40)
    monkeypatch.setattr(recent_reads, "WINDOW_S", 0)
    monkeypatch.setattr(recent_reads, "SAMPLE_INTERVAL_S", 0)
    wait_until(lambda: recent() == 0)
