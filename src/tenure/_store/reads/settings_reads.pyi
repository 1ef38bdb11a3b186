from collections.abc import Callable
from typing import Any

from typing_extensions import disjoint_base

from tenure._process.forks import Mark

@disjoint_base
class SettingsCell:
    current: Any
    here: Mark

@disjoint_base
class SettingsReads:
    def __init__(self, read: Callable[[Any, str], Any], for_reader: Callable[[Any, str, Any], Any]) -> None: ...
    def __getattribute__(self, name: str, /) -> Any: ...

def read_from(proxy: SettingsReads, cell: SettingsCell) -> None: ...
