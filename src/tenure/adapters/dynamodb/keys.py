"""Encodes item keys as bytes, preserving their sort order.

A string or binary is encoded as its bytes, with zero bytes escaped and a terminator that sorts below every byte. A
number is encoded as sign, exponent and digits. What follows an encoded value never affects the order, so encoded values
can be concatenated.
"""

from binascii import a2b_base64
from zlib import crc32

__all__ = ["encode_attribute", "encode_prefix", "partition_hash", "prefix_end"]

ZERO = b"\x00"
ESCAPED_ZERO = b"\x00\xff"
TERMINATOR = b"\x00\x00"  # sorts below an escaped zero, so that a prefix sorts first

NEGATIVE, NOTHING, POSITIVE = b"\x00", b"\x01", b"\x02"
SMALLEST_EXPONENT = -130
COMPLEMENT = bytes(255 - byte for byte in range(256))
HASH_BYTES = 4


def encode_attribute(kind: str, content: str) -> bytes:
    """Encode a key attribute's value, with its terminator."""
    if kind == "N":
        return encode_number(content)
    return encode_prefix(kind, content) + TERMINATOR


def encode_prefix(kind: str, content: str) -> bytes:
    """Encode a string or binary without its terminator, for prefix matching."""
    plain = content.encode() if kind == "S" else a2b_base64(content)
    return plain.replace(ZERO, ESCAPED_ZERO) if ZERO in plain else plain


def encode_number(text: str) -> bytes:
    """Encode a canonical number."""
    if text == "0":
        return NOTHING
    digits = text.lstrip("-")
    whole, _, fraction = digits.partition(".")
    if whole != "0":
        exponent = len(whole) - 1
        significant = (whole + fraction).rstrip("0")
    else:
        significant = fraction.lstrip("0")
        exponent = len(significant) - len(fraction) - 1
    if len(significant) % 2:
        significant += "0"
    # Pack two digits per byte. Add 1 to each byte so that the zero terminator sorts before every pair.
    pairs = bytes(int(significant[at : at + 2]) + 1 for at in range(0, len(significant), 2))
    magnitude = bytes((exponent - SMALLEST_EXPONENT,)) + pairs + ZERO
    return POSITIVE + magnitude if text[0] != "-" else NEGATIVE + magnitude.translate(COMPLEMENT)


def partition_hash(partition: bytes) -> bytes:
    """Hash an encoded partition key, so that the segments of a scan have similar sizes."""
    return crc32(partition).to_bytes(HASH_BYTES, "big")


def prefix_end(prefix: bytes) -> bytes | None:
    """Return the smallest key that sorts after every key starting with `prefix`, or None if there is none."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,)) if kept else None
