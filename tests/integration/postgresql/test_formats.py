"""Stored data stays readable by later versions, and two releases can share a store."""

import contextlib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as some
from tests.harness.postgresql_server import url_of
from tests.harness.timing import STABLE
from tests.integration.postgresql.sites import ENDLESS_S

import tenure
from tenure._postgresql.requests import parse_lock_request, within_epoch
from tenure._postgresql.rows import Answer, Epoch, Post, Prefix, Row, Server, State, Unknown
from tenure._store import locks

RECORDED = sorted(Path(__file__).with_name("recorded").glob("*.sql"))
FUNCTIONS = "SELECT proname, prosrc, proconfig FROM pg_proc WHERE pronamespace = 'tenure_recorded'::regnamespace"
EVERYTHING = Row(
    1, -2, 3, b"\x01\x01", {4: Answer(0, b":5\r\n")}, {b"p/": Prefix(State.LEASED, 1000)},
    Epoch(6, 7, Server(8, 9, 10, 11)), 15, True
)  # fmt: skip
quickly = settings(max_examples=300)


@pytest.mark.parametrize("dump", RECORDED, ids=lambda path: path.stem)
def test_recorded_store_opens_intact_and_gets_the_current_sql_functions(site, dump):
    from tenure._postgresql.tables import script

    old, new = databases = [f"{site.name}_{age}" for age in ("old", "new")]
    for database in databases:
        site.server.sql(f"CREATE DATABASE {database} OWNER app")
    site.server.sql("SET ROLE app;" + dump.read_text(), database=old)
    with tenure.open(
        url_of(site.server.port, database=old), name="recorded", failover_pause_s=0, config=STABLE
    ) as store:
        token = int(store.pop("token"))
        assert dict(store.items()) == {
            b"bytes": bytes(range(256)), b"count": b"2", b"flags/colour": b"green", b"lasting": b"", b"prices/tea": b"4"
        }  # fmt: skip
        assert store.ttl("lasting") > 86400
        assert store.lock("door").owner().token == token
        assert store._backend.instance.copy.ledger.prefixes.keys() == {b"flags/"}
        with store.lock("other", ttl=ENDLESS_S) as held:
            assert held.token > token
    tenure.open(url_of(site.server.port, database=new), name="recorded").close()
    site.server.sql("SET ROLE app;" + script("recorded"), database=old)
    functions = [{name: rest for name, *rest in site.server.sql(FUNCTIONS, database=one)} for one in databases]
    assert functions[0].items() <= functions[1].items(), "a changed function needs a new name, and the old one stays"


def test_row_and_post_encodings_are_stable():
    assert EVERYTHING.encode().hex() == (
        "010000000000000001fffffffffffffffe0000000000000003020000000d0000000000000004003a350d0a04000000070100"
        "0003e8702f030000002800000000000000060000000000000007000000000000000800000009000000000000000a0000000b"
        "05000000010f06000000010101000000020101"
    )
    assert Row.decode(EVERYTHING.encode()) == EVERYTHING
    post = Post(1, 2, 3, 4, 5, b"request")
    assert post.encode() == b"\0\5" + b"".join(number.to_bytes(8) for number in range(1, 6)) + b"request"
    assert Post.decode(post.encode()) == post


@quickly
@given(some.integers(0, len(EVERYTHING.encode())), some.integers(0, 9), some.binary(max_size=9))
def test_decoding_corrupt_bytes_raises_no_unexpected_error(at, gone, put):
    whole = EVERYTHING.encode()
    with contextlib.suppress(Unknown):
        assert isinstance(Row.decode(whole[:at] + put + whole[at + gone :]), Row)
    for language in (b"\2", b"\3", b"\4\1"):
        assert within_epoch(language + put, 0) == language + put
        assert (found := parse_lock_request(language + put)) is None or found.topic > 0


@quickly
@given(
    some.binary(max_size=200),
    some.integers(0, 2**64 - 1),
    some.integers(0, 2**40),
    some.integers(0, 2**40),
    some.binary(max_size=5),
)
def test_adjusting_a_lock_request_changes_only_its_durations(name, holder, ttl_ms, timeout_ms, note):
    from tenure._api.retries import mark_as_retry

    for mark in (bytes, mark_as_retry):
        adjusted = parse_lock_request(
            mark(locks.encode(locks.ACQUIRE, name, holder, ttl_ms, timeout_ms, note))
        ).adjusted(500, 200)
        assert adjusted == mark(locks.encode(locks.ACQUIRE, name, holder, ttl_ms + 500, max(0, timeout_ms - 200), note))
