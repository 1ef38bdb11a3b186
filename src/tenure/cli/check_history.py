"""`tenure check-history FILE`: checks a history for linearizability and reports the result as the exit code.

Scripts rely on the exit codes. An internal error or an interrupt must not look like a violation, so each has its own
code instead of the usual 1.
"""

import io
import sys
import traceback
from pathlib import Path
from typing import IO, NoReturn

import click

from tenure.cli.standard_streams import open_input
from tenure.sim import HistoryError, Report, Verdict, check, read_history
from tenure.sim.linearizability import MAX_BYTES, MAX_STEPS

__all__ = ["check_history"]

EXIT_CODES = {Verdict.LINEARIZABLE: 0, Verdict.VIOLATION: 1, Verdict.UNDECIDED: 3}
EXIT_BAD_INPUT = 2
EXIT_INTERNAL = 70  # EX_SOFTWARE
EXIT_INTERRUPTED = 130


@click.command("check-history")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--max-steps",
    type=click.IntRange(1, 1 << 60),
    default=MAX_STEPS,
    show_default=True,
    help="Give up on a key after this many steps.",
)
@click.option(
    "--max-bytes",
    type=click.IntRange(1, 1 << 60),
    default=MAX_BYTES,
    show_default=True,
    help="Give up on a key after using this many bytes of memory.",
)
def check_history(file: str, max_steps: int, max_bytes: int) -> None:
    """Check whether the history in FILE (JSON lines; - for standard input) is linearizable.

    The exit code is 0 if the history is linearizable, and 1 if it is not, in which case the violation is explained. It
    is 2 for invalid input, and 3 if the check reached a limit before it could decide.
    """
    try:
        if file == "-":
            report = check_stream(open_input(), max_steps, max_bytes)
        else:
            with Path(file).open("rb") as stream:
                report = check_stream(stream, max_steps, max_bytes)
    except HistoryError as error:
        where = "" if error.path is not None else f"{file}: "
        exit_with(f"tenure: {where}{error}", EXIT_BAD_INPUT)
    except OSError as error:
        name = "standard input" if file == "-" else file
        exit_with(f"tenure: cannot read {name}: {error.strerror or error}", EXIT_BAD_INPUT)
    except KeyboardInterrupt:
        exit_with("tenure: interrupted", EXIT_INTERRUPTED)
    except Exception:  # noqa: BLE001 - a crash must not be mistaken for a result of the check
        exit_with(f"{traceback.format_exc()}tenure: internal error, so the check reached no verdict", EXIT_INTERNAL)
    if not report.operations:
        exit_with(f"tenure: {file} has no operations: there is nothing to check", EXIT_BAD_INPUT)
    try:
        click.echo(summary(report))
    except BrokenPipeError:
        sys.stdout = io.StringIO()  # the pipe is closed, but the exit code still reports the result
    sys.exit(EXIT_CODES[report.verdict])


def check_stream(stream: IO[bytes], max_steps: int, max_bytes: int) -> Report:
    return check(read_history(stream), max_steps=max_steps, max_bytes=max_bytes)


def summary(report: Report) -> str:
    first = f"{report.verdict.value}: {report.operations} operations, {report.keys} keys searched, {report.steps} steps"
    if report.violation is not None:
        return f"{first}\n{report.violation.render()}"
    if report.undecided_keys:
        names = ", ".join(ascii(key)[:40] for key in report.undecided_keys[:10])
        return f"{first}\nthe search reached its limit for {len(report.undecided_keys)} keys: {names}"
    return first


def exit_with(message: str, code: int) -> NoReturn:
    click.echo(message, err=True)
    sys.exit(code)
