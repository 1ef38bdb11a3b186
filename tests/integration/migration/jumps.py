"""Takes a store back to an earlier state, by a restore or a recovery."""

import json
import shutil

from click.testing import CliRunner

from tenure.cli.app import app


def run(*arguments, code=0):
    result = CliRunner().invoke(app, [*map(str, arguments)], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def restore(directory, tmp_path):
    """Back up a stopped store. Returns a function that replaces it with that state, and returns arguments of `open`."""
    run("backup", tmp_path / "backup", "--url", directory)

    def go_back():
        directory.rename(tmp_path / "lost")
        run("restore", tmp_path / "backup", directory)
        return {}

    return go_back


def recover(directory, tmp_path):
    """Like `restore`, but recover a copy of the directory."""
    copy = shutil.copytree(directory, tmp_path / "copy")

    def go_back():
        directory.rename(tmp_path / "lost")
        copy.rename(directory)
        done = run("recover", directory, "--yes-i-understand-that-writes-may-be-lost", "--json")
        return {"cluster": json.loads(done.stdout)["cluster"]}

    return go_back
