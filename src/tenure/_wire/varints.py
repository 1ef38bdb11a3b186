"""Varints: unsigned integers encoded seven bits per byte, least significant first. The top bit is a continuation flag.

`_store/tree/codec.pxd` has the compiled counterpart.
"""

MAX_BYTES = 10  # enough for 64 bits
VARINT_PATTERN = rb"[\x80-\xff]*[\x00-\x7f]"  # a regular expression skips varints faster than decoding them


def append_varint(buffer: bytearray, number: int) -> None:
    """Append the shortest encoding of a non-negative integer."""
    while number >= 0x80:
        buffer.append(number & 0x7F | 0x80)
        number >>= 7
    buffer.append(number)


def encode_varint(number: int) -> bytes:
    """Return the shortest encoding of a non-negative integer."""
    append_varint(buffer := bytearray(), number)
    return bytes(buffer)


def decode_varint(data: bytes, offset: int = 0) -> tuple[int, int]:
    """Return the number at `offset`, and the offset after it. Raises `IndexError` if it is truncated or too long."""
    if (number := data[offset]) < 0x80:
        return number, offset + 1
    number, shift = number & 0x7F, 7
    for byte in data[offset + 1 : offset + MAX_BYTES]:
        if byte < 0x80:
            return number | byte << shift, offset + 1 + shift // 7
        number |= (byte & 0x7F) << shift
        shift += 7
    raise IndexError("the varint is truncated or too long")


def pad_varint(data: bytes) -> bytes:
    """Pad the varint at the end of `data` with an extra byte, keeping its value. Requests use the padding as a flag."""
    return data[:-1] + bytes((data[-1] | 0x80, 0))
