"""Reports when this member's result for a call differs from what the caller received.

A mismatch stops the member only if changed code has replayed the call, since the previous code can then still rebuild
the acknowledged state. Otherwise the member cannot know whether its own result or the caller's is right.
"""

from tenure._process.fork_gate import get_logger
from tenure.engine._machines.object_machine import ChangedAnswer
from tenure.engine.protocol import Notice

logger = get_logger("tenure.replicated")


class MismatchTracker:
    """Records result mismatches found by the apply thread. Any thread may read `notices`.

    Attributes:
        member_id: the id shown in messages.
        is_strict: whether a mismatch raises an exception. Set during a log replay that is allowed to fail.
        replayed: the indexes of the calls that changed code has replayed.
        accepted_up_to: the index up to which the user accepts other results from changed code.
        varying: the commands that were seen to use a clock or random values. Any command may then return such a
            value from the state, so no code could reproduce the results.
        notices: an operator notice about the first mismatch, kept until the member restarts.
    """

    def __init__(self, class_name: str) -> None:
        self._class_name = class_name
        self.member_id = 0
        self.is_strict = False
        self.replayed = range(0)
        self.accepted_up_to = 0
        self.varying: set[str] = set()
        self.notices: tuple[Notice, ...] = ()

    def report(self, index: int, name: str | None) -> None:
        """Report a mismatch at `index`. `name` is the command's name, or None if the result came from a snapshot."""
        call = f"the call at index {index}" if name is None else f"{self._class_name}.{name} at index {index}"
        if self.is_strict:
            raise ValueError(f"{call} returned a different result than its caller received")
        if index in self.replayed and index > self.accepted_up_to and not self.varying:
            raise ChangedAnswer(
                index,
                f"the code or Python's version has changed, and {call} now has another result than the one that its "
                "caller received. Nothing is lost: start the previous code on the previous Python, take a snapshot on "
                "every member, and deploy again. To accept the new results instead, pass "
                f"accept_replay_up_to={self.replayed[-1]} to Replicated, and take a snapshot",
            )
        if self.notices:
            return
        message = (
            f"member {self.member_id}: {call} has another answer here: the result is not the one that its caller "
            "received, so this member's state may differ. Either the code, a constant or Python's version has "
            "changed since the call was made, or a command depends on something outside the state, such as a global "
            "or a clock. "
            'See "When answers differ" in docs/replicated.md before you close this member'
        )
        self.notices = (Notice("answers_differ", (self.member_id,), message),)
        logger.error("%s", message, extra={"event": "answers_differ", "member": self.member_id, "index": index})
