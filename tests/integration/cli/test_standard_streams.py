"""A command transfers all of its input and output, or fails with a message."""

import fcntl
import os
import pty
import select
import subprocess
import termios

import pytest
from tests.harness.processes import TENURE
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
import tenure.admin

from .processes import environment

VALUE = b"0123456789" * 30_000
OUTPUT_FAILED = 74


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("data"), redis="127.0.0.1:0", config=STABLE) as opened:
        opened.set_many({"report": VALUE, b"long/" + b"k" * 3000: b""})
        yield opened


@pytest.fixture(scope="module")
def variables(store):
    with tenure.admin.serve(store, "127.0.0.1:0") as server:
        addresses = {"TENURE_REDIS": store.engine.redis_address, "TENURE_ADMIN": f"127.0.0.1:{server.port}"}
        # With a limit on file sizes, Python would write truncated bytecode files.
        yield environment() | addresses | {"PYTHONUNBUFFERED": "1", "PYTHONDONTWRITEBYTECODE": "1"}


@pytest.fixture
def shell(variables, tmp_path):
    """Runs a line of shell in which `tenure` is this build, and returns the exit code and standard error."""

    def run(line, **options):
        command = ["bash", "-c", line.replace("tenure", 'exec "$@"'), "-", *TENURE]
        done = subprocess.run(
            command,
            env=variables,
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=2 * HANG_S,
            check=False,
            **options,
        )
        return done.returncode, done.stderr

    return run


@pytest.mark.parametrize("command", ["get report --raw", "get report", "keys long/", "keys long/ --json"])
def test_partial_write_is_an_error(shell, tmp_path, command):
    result = shell(f"ulimit -f 1; tenure {command} > output")
    assert result == (OUTPUT_FAILED, "tenure: cannot write to standard output: File too large\n")
    assert (tmp_path / "output").stat().st_size > 0


@pytest.mark.parametrize("command", ["get report", "ttl report", "status", "--version"])
def test_full_disk_is_reported_once_with_buffered_output(shell, command):
    result = shell(f"unset PYTHONUNBUFFERED; tenure {command} > /dev/full")
    assert result == (OUTPUT_FAILED, "tenure: cannot write to standard output: No space left on device\n")


@pytest.mark.parametrize("is_buffered", [True, False])
@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("get report > /dev/full 2>&1", OUTPUT_FAILED),
        ("keys > /dev/full 2>&1", OUTPUT_FAILED),
        ("get missing > /dev/full 2>&1", 1),
        ("get --no-such-option 2> /dev/full", 2),
    ],
)
def test_exit_code_is_kept_if_the_error_message_cannot_be_written(shell, command, code, is_buffered):
    assert shell(f"{'unset PYTHONUNBUFFERED; ' * is_buffered}tenure {command}") == (code, "")


def test_closed_standard_error_changes_neither_the_exit_code_nor_the_output(shell, tmp_path):
    assert shell("tenure get report > /dev/full 2>&-") == (OUTPUT_FAILED, "")
    assert shell("tenure get --no-such-option > output 2>&-") == (2, "")
    assert (tmp_path / "output").read_text() == ""


def test_get_fails_if_output_is_closed(shell):
    assert shell("tenure get report >&-") == (OUTPUT_FAILED, "tenure: cannot write to standard output: it is closed\n")
    assert shell("tenure get missing >&-") == (1, "tenure: the key 'missing' does not exist\n")


@pytest.mark.parametrize(
    "command", ["set a 1", "ttl report", "status", "keys", "locks", "schedules", "members list", "postgresql schema"]
)
def test_other_commands_work_if_output_is_closed(shell, command):
    code, errors = shell(f"tenure {command} >&-")
    assert code == 0, errors


def test_failed_output_is_not_mistaken_for_a_verdict_on_a_log(shell, tmp_path):
    tenure.open(tmp_path / "data", config=STABLE).close()
    result = shell("tenure log dump data > /dev/full")
    assert result == (4, "tenure: cannot write to standard output: No space left on device\n")
    assert shell("tenure log dump data >&-") == (0, "")


def unread_bytes(descriptor):
    return int.from_bytes(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)), "little")


def test_whole_value_reaches_a_non_blocking_pipe(variables):
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    command = [*TENURE, "get", "report", "--raw"]
    with subprocess.Popen(command, env=variables, stdout=writer) as process, os.fdopen(reader, "rb") as stream:
        try:
            wait_until(lambda: not select.select([], [writer], [], 0)[1], "the pipe is full")
        finally:
            os.close(writer)
        assert len(stream.read()) == len(VALUE)
    assert process.returncode == 0


def test_whole_value_is_read_from_a_non_blocking_pipe(store, variables):
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    with subprocess.Popen([*TENURE, "set", "slow", "-"], env=variables, stdin=reader) as process:
        try:
            for _ in range(20):
                os.write(writer, b"part")
                wait_until(lambda: unread_bytes(reader) == 0 or process.poll() is not None)
        finally:
            os.close(writer)
            os.close(reader)
    assert store["slow"] == b"part" * 20


def test_set_stops_reading_at_the_first_ctrl_d(store, shell):
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, b"secret\n\x04" + b"ls\n\x04\x04")  # the second line is meant for the shell
        assert shell("tenure set typed -", stdin=terminal) == (0, "")
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert store["typed"] == b"secret\n"


@pytest.mark.parametrize(("redirection", "reason"), [("<&-", "it is closed"), ("0> file", "Bad file descriptor")])
def test_unreadable_input_is_reported_and_sets_nothing(store, shell, redirection, reason):
    result = shell(f"tenure set unread - {redirection}")
    assert result == (1, f"tenure: cannot read the value from standard input: {reason}\n")
    assert "unread" not in store
    assert shell(f"tenure check-history - {redirection}") == (2, f"tenure: cannot read standard input: {reason}\n")
