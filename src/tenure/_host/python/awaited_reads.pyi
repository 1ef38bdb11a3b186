from collections.abc import Callable, Coroutine, Generator
from typing import Any, final

from typing_extensions import disjoint_base

from tenure._core.fence import ClosableFence
from tenure._host.python.caller import Caller

@disjoint_base
class DirectFence:
    def read(
        self,
        timeout_s: object,
        method: str | None,
        keys: object,
        otherwise: Callable[..., Coroutine[Any, Any, Any]],
        arguments: tuple[Any, ...],
    ) -> AwaitedRead | None: ...

@final
class MemberFence(DirectFence):
    def __init__(self, caller: Caller, fence: ClosableFence, view: object, undecided: object) -> None: ...

@final
class JoinableFence(DirectFence):
    def __init__(
        self, timeout_s: float, default_timeout_s: float, note_miss: Callable[[], object], undecided: object
    ) -> None: ...
    def close(self) -> None: ...
    def finish(self, view: object, timed_out: Exception | None) -> None: ...
    def deliver(self) -> None: ...

@final
class AwaitedRead:
    def __await__(self) -> Generator[Any, None, Any]: ...
    def __iter__(self) -> AwaitedRead: ...
    def __next__(self) -> Any: ...
    def send(self, value: object) -> Any: ...
    def throw(self, kind: object, *details: object) -> Any: ...
    def close(self) -> None: ...
