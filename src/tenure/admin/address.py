"""Parses "host:port" addresses."""

from __future__ import annotations

from tenure.engine._network.addresses import check_is_text
from tenure.engine._network.urls import without_password

__all__ = ["split_address"]


def split_address(address: str) -> tuple[str, int]:
    """Split "host:port" into the host and the port. An IPv6 address is written in brackets.

    Raises:
        ValueError: the address is invalid.
    """
    check_is_text("address", address)
    host, colon, port = address.rpartition(":")
    if "://" in address:
        raise ValueError("expected host:port, not a URL")
    # Addresses go into headers and lines of text, so they must not contain line breaks.
    is_host = host and host.isprintable() and " " not in host and "@" not in host
    if not colon or not is_host or not port.isdecimal() or int(port) > 65535:
        raise ValueError(f"{without_password(address)!r} is not host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)
