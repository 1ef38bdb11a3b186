"""Determines why this process is loading Django, by inspecting the callers of `django.setup()`."""

import enum
import os
import sys
lazy from types import FrameType

from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, stack_of
from tenure._services.schedules.participation import read_schedules_variable
from tenure.django._commands import is_short_command

TEST_RUNNERS = (
    *("_pytest", "django.test.runner", "doctest", "behave.runner", "nose", "nose2", "twisted.trial"),
    *("unittest.case", "unittest.loader", "unittest.main", "unittest.suite"),  # not `unittest.mock`, which scripts use
)
WORKER_COMMANDS = {"db_worker", "qcluster", "rqworker", "run_huey", "rundramatiq", "runworker"}


class Role(enum.Enum):
    """The kind of process. COMMAND and UNKNOWN change to SERVER on the first request."""

    SERVER = enum.auto()
    COMMAND = enum.auto()
    TESTS = enum.auto()
    UNKNOWN = enum.auto()


def role_of_process() -> Role:
    """Detect this process's role. Must be called during `django.setup()`."""
    frames = stack_of(sys._getframe())
    command = command_line(frames)
    if command[:1] == ["test"] or is_called_by(frames, *TEST_RUNNERS):
        return Role.TESTS
    if command and command[0].startswith("runserver"):
        is_reloader = "--noreload" not in command and not {"RUN_MAIN", "WERKZEUG_RUN_MAIN"} & os.environ.keys()
        return Role.COMMAND if is_reloader else Role.SERVER
    if read_schedules_variable() and not is_short_command(command):
        return Role.SERVER
    if command:
        return Role.SERVER if command[0] in WORKER_COMMANDS else Role.COMMAND
    is_celery_worker = is_called_by(frames, "celery") and "worker" in sys.argv
    is_embedded = any(name in sys.modules for name in KNOWN.embedding)
    return Role.SERVER if is_called_by(frames, *KNOWN.loading) or is_celery_worker or is_embedded else Role.UNKNOWN


def command_line(frames: list[FrameType]) -> list[str]:
    """Return the management command being run and its arguments, or an empty list."""
    for frame in frames:
        if frame.f_globals.get("__name__") == "django.core.management" and frame.f_code.co_name == "execute":
            return list(frame.f_locals["self"].argv[1:]) or ["help"]
    return []
