"""Reads `TENURE_*` environment variables. An empty variable counts as unset.

Surrounding quotes are stripped because, unlike a shell, `docker run --env-file` keeps the quotes around the values in
a `.env` file.
"""

import os

PREFIX = "TENURE_"
QUOTES = ('""', "''", "\u201c\u201d")  # curly quotes can be pasted from web pages


def unquoted(text: str) -> str:
    """Remove the white space and the quotes around a value."""
    text = text.strip().removeprefix("\ufeff")
    return text[1:-1].strip() if len(text) > 1 and text[0] + text[-1] in QUOTES else text


def full_name(name: str) -> str:
    """Convert a name such as "member_id" to "TENURE_MEMBER_ID"."""
    return PREFIX + name.upper()


def variable(name: str) -> str | None:
    """Return the unquoted value of the variable for a name such as "member_id", or None if it is unset."""
    return unquoted(os.environ.get(full_name(name), "")) or None
