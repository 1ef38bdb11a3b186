"""Reports commands that raise in a Python state machine, and measures the cost of rolling them back."""

import collections
import time
lazy from collections.abc import Callable

from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure.engine._machines.object_machine import ObjectMachine
from tenure.engine.protocol import Notice
from tenure.machine import text_of
lazy from tenure.engine._machines.object_machine import ChangedAnswer
lazy from tenure.machine import CheckedMachine, Command

logger = get_logger("tenure.engine")

ENVIRONMENT_ERRORS = (MemoryError, RecursionError, ImportError, OSError)
MAX_MESSAGE_CHARACTERS = 500
MIN_REPLAY_S = 0.02  # for shorter replays, syncing a snapshot would take more time than it saves
WINDOW_S, NOTICE_SHARE = 10.0, 0.2  # show a notice if several rollbacks take this fraction of the window


def is_from_environment(error: BaseException) -> bool:
    """Whether `error` may depend on the environment, so that the same command could succeed in another process."""
    return isinstance(error, ENVIRONMENT_ERRORS) or isinstance(error.__cause__, ENVIRONMENT_ERRORS)


def summarize_error(error: BaseException) -> str:
    """Return an exception's class and the beginning of its message."""
    return f"{type(error).__name__}: {text_of(error)[:MAX_MESSAGE_CHARACTERS]}".removesuffix(": ")


class Rollbacks:
    """Tracks failed commands for the apply thread. Only `notices` is thread-safe.

    Attributes:
        undecided_index: the index of the last command that raised. Starts at 0, and is reset if the command is skipped.
        failed_name: the name of that command.
    """

    def __init__(
        self, machine: CheckedMachine, note_exception: Callable[[int, str], None], *, member: int, skip_up_to: int
    ) -> None:
        """`note_exception` receives each failed command's index and description, to report if the member stops."""
        self._machine = machine
        self._note_exception = note_exception
        self._member = member
        self._skip_up_to = skip_up_to
        self.failed_name = self._explanation = self._exception_name = ""
        self._began_s = self._replay_began_s = 0.0
        self._recent: collections.deque[tuple[float, float]] = collections.deque(maxlen=4096)  # (start, end)
        self.undecided_index = 0
        self._replay_s = 0.0  # the processor time of all replays since the last snapshot

    def raised(self, command: Command, error: BaseException) -> None:
        """Log the exception, and keep its description for the caller."""
        machine, member = self._machine.machine, self._member
        if isinstance(machine, ObjectMachine):
            self.failed_name = machine.name_of(command) or type(machine.owner).__name__
            remedy = machine.remedy_for(command, error)
        else:
            self.failed_name, remedy = (
                self._machine.name,
                "To reject a command, raise Refused before changing any state",
            )
        self._exception_name = type(error).__name__
        description = f"{self.failed_name} raised {summarize_error(error)}"
        self._explanation = f"{description}. {remedy}"
        self._note_exception(command.index, description)
        self.undecided_index, self._began_s = command.index, now_s()
        logger.error(
            "member %d: %s raised an exception for the command at index %d; all members skip it, unless a leader "
            "has already applied it",
            member,
            self.failed_name,
            command.index,
            exc_info=error,
            extra={"event": "command_failed", "member": member, "index": command.index},
        )

    def changed_answer(self, error: ChangedAnswer) -> None:
        """Log why the member is about to stop, and keep the reason for its callers."""
        self._note_exception(error.index, str(error))
        extra = {"event": "answers_differ", "member": self._member, "index": error.index}
        logger.error("member %d: %s", self._member, error, extra=extra)

    def restored(self) -> None:
        """Start timing the replay that follows a rollback."""
        self._replay_began_s = time.thread_time()

    def on_snapshot_start(self) -> None:
        """Reset the replay cost, since later rollbacks will start from the new snapshot."""
        self._replay_s = self._replay_began_s = 0.0

    def wants_snapshot(self, snapshot_s: float) -> bool:
        """Whether replays have cost more time than a snapshot would. This keeps total cost within 2x of optimal."""
        return self._replay_s > max(MIN_REPLAY_S, snapshot_s)

    def skipped(self) -> bytes:
        """Log that the failed command has been skipped, and return the error description to send to its proposer."""
        if self._replay_began_s:
            self._replay_s += time.thread_time() - self._replay_began_s
            self._replay_began_s = 0.0
        self._recent.append((self._began_s, now_s()))
        index, self.undecided_index = self.undecided_index, 0
        logger.warning(
            "member %d: the command at index %d is skipped permanently%s",
            self._member,
            index,
            ", as skip_failing_up_to allows; it may have been acknowledged" if index <= self._skip_up_to else "",
            extra={"event": "command_skipped", "member": self._member, "index": index},
        )
        return self._explanation.encode(errors="backslashreplace")

    def notices(self) -> tuple[Notice, ...]:
        """Return a notice if rollbacks are slowing the member. Exception messages may be private and are left out."""
        since_s = now_s() - WINDOW_S
        spans = [ended_s - began_s for began_s, ended_s in self._recent.copy() if ended_s > since_s]
        if len(spans) <= 1 or sum(spans) < NOTICE_SHARE * WINDOW_S:
            return ()
        message = (
            f"member {self._member} has rolled back {len(spans)} commands in {WINDOW_S:g} s, which delays or rejects "
            f"other calls. Most recently, {self.failed_name} raised {self._exception_name}: stop making such calls, or "
            "reject them before changing any state, by raising Refused or an exception that @command(raises=...) "
            "declares"
        )
        return (Notice("rollbacks", (self._member,), message),)
