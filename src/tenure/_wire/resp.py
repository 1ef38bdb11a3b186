"""Encodes commands and replies in RESP, the Redis wire protocol."""

lazy from collections.abc import Sequence


def encode_command(arguments: Sequence[bytes]) -> bytes:
    """Encode a command's name and arguments as an array of bulk strings."""
    parts = [b"*%d\r\n" % len(arguments)]
    for argument in arguments:
        parts.append(b"$%d\r\n%b\r\n" % (len(argument), argument))  # noqa: PERF401 - faster for few arguments
    return b"".join(parts)


def encode_reply(reply: object) -> bytes:
    """Encode a command's result in RESP3. Text becomes a simple string, and an exception becomes an error reply."""
    match reply:
        case None:
            return b"_\r\n"
        case int():
            return b":%d\r\n" % reply
        case bytes():
            return b"$%d\r\n%b\r\n" % (len(reply), reply)
        case list():
            return b"*%d\r\n" % len(reply) + b"".join(map(encode_reply, reply))
    return f"{'-' if isinstance(reply, Exception) else '+'}{reply}\r\n".encode()
