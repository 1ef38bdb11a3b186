"""Parses "host:port" addresses."""

from __future__ import annotations

from tenure.engine._network.urls import without_password

__all__ = ["split_address"]


def split_address(address: str) -> tuple[str, int]:
    """Split "host:port" into the host and the port. An IPv6 address is written in brackets.

    Raises:
        ValueError: the address is invalid.
    """
    host, colon, port = address.rpartition(":")
    if "://" in address:
        raise ValueError("expected host:port, not a URL")
    # Addresses go into headers and lines of text, so they must not contain line breaks.
    if not colon or not host or not host.isprintable() or " " in host or not port.isdecimal() or int(port) > 65535:
        raise ValueError(f"{without_password(address)!r} is not host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)
