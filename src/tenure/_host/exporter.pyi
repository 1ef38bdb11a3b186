from typing import Self, final

from tenure._host.front_end import FrontEnd
from tenure._store.attached import LAYOUT as LAYOUT
from tenure._store.machine import KeyValueMachine

@final
class Exporter(FrontEnd):
    def __new__(cls, machine: KeyValueMachine) -> Self: ...
    def admit(self) -> tuple[int, int]: ...
    @property
    def attached(self) -> int: ...
    @property
    def revoked(self) -> int: ...
