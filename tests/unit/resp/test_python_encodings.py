"""Checks the Python varint and RESP encoders against known bytes and the compiled codec."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as some

from tenure._api.codec_python import decode_number, split_lock
from tenure._store import locks
from tenure._wire.resp import encode_command, encode_reply
from tenure._wire.varints import decode_varint, encode_varint, pad_varint

EDGES = sorted({(1 << bits) - less for bits in range(64) for less in (0, 1)} | {2**64 - 1})
numbers = some.sampled_from(EDGES)


def test_varints_round_trip_and_match_the_compiled_codec():
    assert encode_varint(300) == b"\xac\x02"
    for number in EDGES:
        encoded = encode_varint(number)
        assert locks.decode(encoded) == number
        assert decode_varint(b"\xff" + encoded + b"\xff", 1) == (number, 1 + len(encoded))


def test_padding_keeps_the_value_of_a_varint():
    for number in (0, 127, 128, locks.WAIT_FOREVER_MS):
        encoded = encode_varint(number)
        assert decode_varint(pad_varint(encoded)) == (number, len(encoded) + 1)


@pytest.mark.parametrize("data", [b"", b"\x80", b"\xff" * 9, b"\x80" * 10 + b"\1"])
def test_truncated_and_overlong_varints_are_refused(data):
    with pytest.raises(IndexError):
        decode_varint(data)
    with pytest.raises(ValueError, match="malformed"):
        decode_number(data)


@settings(max_examples=100)
@given(some.sampled_from([0, 1, 127, 128, 200]), numbers, numbers, numbers, some.binary(max_size=5))
def test_python_parses_lock_request_from_compiled_encoder(name_bytes, holder, ttl_ms, timeout_ms, note):
    request = locks.encode(locks.ACQUIRE, b"\xff" * name_bytes, holder, ttl_ms, timeout_ms, note)
    name, head, ttl, timeout, tail = split_lock(request)
    assert (name, ttl, timeout) == (b"\xff" * name_bytes, encode_varint(ttl_ms), encode_varint(timeout_ms))
    assert head + ttl + timeout + tail == request
    assert not any(split_lock(request[:size]) for size in range(len(request) - len(tail)))


def test_commands_and_replies_are_encoded_as_resp():
    assert encode_command([b"GET", b""]) == b"*2\r\n$3\r\nGET\r\n$0\r\n\r\n"
    reply = [None, -1, b"a", "OK", [ValueError("ERR no")]]
    assert encode_reply(reply) == b"*5\r\n_\r\n:-1\r\n$1\r\na\r\n+OK\r\n*1\r\n-ERR no\r\n"
