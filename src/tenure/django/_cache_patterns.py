"""Redis's glob patterns, for `cache.delete_pattern`."""

from __future__ import annotations

import re

__all__ = ["compile_pattern", "escape"]

PART = re.compile(rb"\\(.)|(\*+)|(\?)|\[(\^?)((?:\\.|[^\]\\])+)\]|(.)", re.DOTALL)
MEMBER = re.compile(rb"(.)-([^\\])|\\?(.)", re.DOTALL)


def escape(text: str) -> str:
    """Return a pattern that matches only `text`."""
    return re.sub(r"[*?\[\\]", r"\\\g<0>", text)


def compile_pattern(pattern: bytes) -> tuple[bytes, re.Pattern[bytes]]:
    """Return the prefix of all keys that match, and an expression for `fullmatch`."""
    prefix, is_literal, runs = b"", True, [b""]
    for escaped, stars, any_byte, negation, members, plain in PART.findall(pattern):
        is_literal = is_literal and bool(escaped or plain)
        if is_literal:
            prefix += escaped or plain
        if stars:
            runs.append(b"")
        elif members:
            bounds = (sorted((low or one, high or one)) for low, high, one in MEMBER.findall(members))
            runs[-1] += b"[%b%b]" % (negation, b"".join(b"-".join(map(re.escape, pair)) for pair in bounds))
        else:
            runs[-1] += b"." if any_byte else re.escape(escaped or plain)
    middle = b"".join(b"(?>.*?%b)" % run for run in runs[1:-1])  # atomic, so that many stars cannot take for ever
    return prefix, re.compile(runs[0] + middle + (b".*" + runs[-1] if len(runs) > 1 else b""), re.DOTALL)
