from typing import Any, Final, final

from tenure._host.front_end import FrontEnd
from tenure._net.tls import SecureContext
from tenure._store.machine import KeyValueMachine

DEFAULTS: Final[dict[str, int]]

@final
class RedisFrontEnd(FrontEnd):
    def __init__(
        self,
        machine: KeyValueMachine,
        *,
        listen: tuple[bytes, int],
        reached: tuple[bytes, int] | None = None,
        password: bytes | None = None,
        name: bytes | None = None,
        tls: SecureContext | None = None,
        share: tuple[int, int, bytes] | None = None,
        other_groups: tuple[KeyValueMachine, ...] = (),
        **limits: Any,
    ) -> None: ...
    @property
    def port(self) -> int | None: ...
    @property
    def identity(self) -> int: ...
    @property
    def needs_password(self) -> bool: ...
    def set_password(self, password: bytes) -> None: ...
    def set_obstacle(self, text: bytes) -> None: ...
    def set_map(self, encoded: bytes) -> None: ...
    def gauges(self) -> dict[str, int]: ...
    def threads(self) -> list[dict[str, int]]: ...
