"""Runs `tenure backup` and related commands against a member."""

from click.testing import CliRunner

from tenure import admin
from tenure.cli.app import app

TOKEN = "a-token-for-operators"


def run(*arguments, code=0, token=TOKEN):
    result = CliRunner().invoke(app, [*map(str, arguments)], env={"TENURE_ADMIN_TOKEN": token}, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


def back_up(store, file, *options, **how):
    with admin.serve(store, token=TOKEN) as server:
        return run("backup", file, "--admin", f"127.0.0.1:{server.port}", *options, **how)
