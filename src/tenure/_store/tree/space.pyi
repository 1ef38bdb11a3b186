from collections.abc import Callable
from typing import TypeVar

_T = TypeVar("_T")

def with_shared_addresses(make: Callable[[], _T], count: int) -> tuple[_T, ...]: ...
