"""Runs commands in the test's process, against a cluster that a settings file or an address names."""

from pathlib import Path

from click.testing import CliRunner
from tests.harness.ports import free_port
from tests.harness.waiting import HANG_S

from tenure.cli.app import app

TIMEOUT = ("--timeout", str(HANG_S))


def run(*arguments):
    return CliRunner().invoke(app, arguments, catch_exceptions=False)


def address():
    return f"127.0.0.1:{free_port()}"


def write_settings(path, cluster, top="", **own):
    lines = (f'{name} = "{value}"' for name, value in {"peer": address(), "directory": cluster, **own}.items())
    Path(path).write_text("\n".join([f'cluster = "{cluster}"', top, "[members.1]", *lines]))
    return path
