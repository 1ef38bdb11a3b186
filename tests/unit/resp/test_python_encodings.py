"""Checks the Python varint and RESP encoders against known bytes and the compiled codec."""

from itertools import pairwise
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as some

from tenure._api.codec_python import append_strings, decode_number, split_lock
from tenure._redis import codec
from tenure._remote import protocol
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


strings = some.sampled_from([b"", b"\r\n", b"$1\r\na\r\n", b"_\r\n", bytes(9), bytes(10), bytes(1000)]) | some.binary()
replies = some.recursive(some.none() | strings | some.integers(-5, 5), lambda inner: some.lists(inner, max_size=20))


@given(some.lists(strings, max_size=120))
def test_compiled_command_encoder_agrees_with_python(arguments):
    assert codec.encode_command(arguments) == encode_command(arguments)


def parse_in_chunks(data, cuts):
    parser = protocol.ReplyParser()
    try:
        return repr([reply for at, end in pairwise([0, *sorted(cuts), None]) for reply in parser.feed(data[at:end])])
    except ValueError:
        return "malformed"


@given(some.lists(replies, max_size=3), some.lists(some.integers(0, 300), max_size=8))
def test_arrays_of_strings_are_parsed_wherever_their_chunks_end(sent, cuts):
    assert parse_in_chunks(b"".join(map(encode_reply, sent)), cuts) == repr(sent)


@given(some.lists(some.sampled_from([*b"$ _ * > - 0 1 9999999999 a".split(), b"\r\n", b"\r", b"\n", b"$1\r\na\r\n"])))
def test_compiled_shortcut_agrees_with_the_general_parser_on_any_input(parts):
    for head in (b"*4\r\n", b">4\r\n", b"*%d\r\n" % 10**30):
        data = head + b"".join(parts)
        with mock.patch.object(protocol, "append_strings", append_strings):
            expected = parse_in_chunks(data, [])
        assert parse_in_chunks(data, []) == expected
