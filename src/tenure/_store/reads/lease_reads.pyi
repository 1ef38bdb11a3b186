from collections.abc import Iterable
from datetime import timedelta
from typing import Literal, final, overload

from typing_extensions import disjoint_base

from tenure._core.fence import ClosableFence
from tenure._core.read_source import ReadHandle
from tenure._store.views.attached import Reader
from tenure._store.views.held_state import Snapshot
from tenure._store.views.reading import Answer, View

@final
class ReaderCell:
    reader: Reader | None
    def note_hit(self) -> None: ...
    def note_miss(self) -> None: ...
    def read_counts(self) -> tuple[int, int]: ...

@disjoint_base
class LeaseReads:
    def __init__(self, fence: ClosableFence | None, machine: object) -> None: ...
    @overload
    def get(
        self,
        key: bytes | str,
        default: None = None,
        *,
        max_age: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> bytes | None:
        """Return the value of `key` as bytes, or `default` if the key does not exist.

        Args:
            key: text or bytes.
            default: the value to return if the key does not exist.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
    @overload
    def get[T](
        self,
        key: bytes | str,
        default: T,
        *,
        max_age: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> bytes | T: ...
    def exists(self, key: bytes | str, *, timeout: float | timedelta | None = None) -> bool:
        """Return whether `key` exists. The read sees every acknowledged write.

        Args:
            key: text or bytes.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
    def __contains__(self, key: bytes | str, /) -> bool: ...
    def ttl(self, key: bytes | str, *, timeout: float | timedelta | None = None) -> float | None:
        """Return the remaining TTL of `key`.

        Args:
            key: text or bytes.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Returns:
            Seconds; `math.inf` if the key has no TTL; None if the key does not exist.

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
    def _get_now(
        self, key: bytes | str, timeout: float | timedelta | None, max_age: float | timedelta | None, database: int = 0
    ) -> bytes | Literal[Answer.UNDECIDED] | None: ...
    def _get_many_now(
        self,
        keys: Iterable[bytes | str],
        timeout: float | timedelta | None,
        max_age: float | timedelta | None,
        database: int = 0,
    ) -> list[bytes | None] | Literal[Answer.UNDECIDED]: ...
    def _pin_now(self, timeout: object) -> Snapshot | Literal[Answer.UNDECIDED]: ...
    def _view_now(self, keys: list[bytes]) -> View | Literal[Answer.UNDECIDED]: ...
    def _route_to(self, owners: tuple[LeaseReads, ...]) -> None: ...
    def _move_to(self, fence: ClosableFence, machine: object) -> None: ...
    def _read_handle(self) -> ReadHandle: ...
    def _hold_now(
        self, max_age: float | timedelta, is_read: bool = True
    ) -> tuple[Snapshot, float] | Literal[Answer.UNDECIDED]: ...
    def _left_ms_now(
        self, key: bytes | str, timeout: float | timedelta | None, database: int = 0
    ) -> int | Literal[Answer.UNDECIDED] | None: ...
