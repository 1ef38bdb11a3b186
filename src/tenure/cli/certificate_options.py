"""The options and checks that `tenure init` and `tenure certificate` share."""

import ipaddress
import os
import re

import click

from tenure.cli import EXIT_MISSING_EXTRA
from tenure.cli.admin_options import exit_with

__all__ = [
    "AUTHORITY_KEY",
    "LOOPBACK_NAMES",
    "days_option",
    "echo_with_paths",
    "name_option",
    "parse_host",
    "require_cryptography",
]

AUTHORITY_KEY = "authority.key"
LOOPBACK_NAMES = ("localhost", "127.0.0.1", "::1")  # for health checks on the machine itself, and for tunnels
HOST_NAME = re.compile(r"(?=.{1,253}$)(\w[\w-]*\.)*(?!\d+$)\w[\w-]*")  # a numeric last part is a mistyped IP address
MIN_CRYPTOGRAPHY_VERSION = 42  # as in pyproject.toml


def parse_host(text: str) -> str:
    """Return a host name or IP address in the form that certificates use. Raises `ValueError` if it is neither."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        try:
            name = text.lower().encode("idna").decode()
        except UnicodeError:
            name = ""
        if not HOST_NAME.fullmatch(name):
            raise ValueError("expected a host name or an IP address") from None
        return name
    if address.is_unspecified or "%" in text:
        raise ValueError("other machines cannot connect to this address")
    return str(address)


def parse_names(ctx: click.Context, param: click.Parameter, names: tuple[str, ...]) -> list[str]:
    try:
        return [f"*.{parse_host(name[2:])}" if name.startswith("*.") else parse_host(name) for name in names]
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


name_option = click.option(
    "--name",
    "names",
    multiple=True,
    metavar="HOST",
    callback=parse_names,
    help="Another name or IP address that clients connect to, such as that of a load balancer. Can be repeated.",
)
days_option = click.option(
    "--days",
    type=click.IntRange(1, 3650),
    default=730,
    show_default=True,
    help="How many days the members' certificate is valid.",
)


def require_cryptography() -> None:
    """Exit with advice unless a recent version of `cryptography` is installed."""
    try:
        from cryptography import __version__ as version
    except ImportError:
        version = "0"
    if int(version.partition(".")[0]) < MIN_CRYPTOGRAPHY_VERSION:
        install = f'pip install "cryptography>={MIN_CRYPTOGRAPHY_VERSION}"'
        exit_with(f"tenure: this command needs the extra `certificates`: {install}", EXIT_MISSING_EXTRA)


def echo_with_paths(text: str) -> None:
    """Print text that includes file names, which need not be valid in the encoding of standard output."""
    click.echo(os.fsencode(text))
