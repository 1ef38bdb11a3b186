"""`Deletions`: keeps the error of a call true if the call deletes its keys in several writes."""

from typing import Self

from tenure._process.signals import is_from_signal_handler
from tenure.errors import OutcomeUnknown, TenureError


class Deletions:
    """Counts the keys that a `with` block has deleted. After the first one, a failure raises `OutcomeUnknown`.

    An error such as `Timeout` promises that the whole call had no effect, but describes only the last request.
    """

    count = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if not self.count or not isinstance(error, TenureError) or isinstance(error, OutcomeUnknown):
            return
        if not is_from_signal_handler(error):
            raise OutcomeUnknown(
                f"the call failed after it had deleted some keys ({error}): repeat it to delete the rest"
            ) from error
