from typing import final

from tenure._store.machine import KeyValueMachine
from tenure._store.reading import View

class Forgotten(Exception): ...

@final
class Watcher:
    def __init__(
        self,
        machine: KeyValueMachine | View,
        version: int,
        number: int = ...,
        *,
        first: bytes = b"",
        end: bytes | None = None,
        prefixes: frozenset[bytes] | None = None,
    ) -> None: ...
    @property
    def place(self) -> tuple[int, int]: ...
    def take(self, most: int = 1000) -> list[tuple[int, int, bytes, bytes | None]]: ...

def await_change(machine: KeyValueMachine | View, version: int, timeout_s: float) -> bool: ...
def journal_version(machine: KeyValueMachine | View) -> int: ...
