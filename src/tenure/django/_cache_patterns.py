"""Redis's glob patterns, for `cache.delete_pattern`."""

import re

GLOB_TOKEN = re.compile(rb"\\(.)|(\*+)|(\?)|\[(\^?)((?:\\.|[^\]\\])+)\]|(.)", re.DOTALL)
UP_TO_LAST_BRACKET = re.compile(rb"(?:(?:\\.|[^\]\\])*+\])*+", re.DOTALL)
OPENING_BRACKET = re.compile(rb"(\\.)|\[", re.DOTALL)
CHARACTER_CLASS_ITEM = re.compile(rb"(.)-([^\\])|\\?(.)", re.DOTALL)


def escape(text: str) -> str:
    """Return a pattern that matches only `text`."""
    return re.sub(r"[*?\[\\]", r"\\\g<0>", text)


def escape_unclosed(pattern: bytes) -> bytes:
    """Escape every unclosed "[", so that `GLOB_TOKEN` does not repeatedly scan the rest of the pattern for a "]"."""
    end = closed.end() if (closed := UP_TO_LAST_BRACKET.match(pattern)) else 0
    return pattern[:end] + OPENING_BRACKET.sub(lambda found: found[1] or b"\\[", pattern[end:])


def compile_pattern(pattern: bytes) -> tuple[bytes, re.Pattern[bytes]]:
    """Return the pattern's literal prefix, and an equivalent regular expression for `fullmatch`."""
    prefix, is_literal, runs = bytearray(), True, [bytearray()]
    for escaped, stars, any_byte, negation, members, plain in GLOB_TOKEN.findall(escape_unclosed(pattern)):
        is_literal = is_literal and bool(escaped or plain)
        if is_literal:
            prefix += escaped or plain
        if stars:
            runs.append(bytearray())
        elif members:
            bounds = (
                sorted((low or single, high or single)) for low, high, single in CHARACTER_CLASS_ITEM.findall(members)
            )
            runs[-1] += b"[%b%b]" % (negation, b"".join(b"-".join(map(re.escape, pair)) for pair in bounds))
        else:
            runs[-1] += b"." if any_byte else re.escape(escaped or plain)
    middle = b"".join(b"(?>.*?%b)" % bytes(run) for run in runs[1:-1])  # atomic groups avoid exponential backtracking
    end = b".*" + runs[-1] if len(runs) > 1 else b""
    return bytes(prefix), re.compile(bytes(runs[0] + middle + end), re.DOTALL)
