from typing import Self, final

from tenure._host.attached.exporter import Exporter

@final
class Greeter:
    def __new__(
        cls, listener: int, to_python: int, channel_listener: int, exporter: Exporter | None, welcome: bytes
    ) -> Self: ...
    def close(self) -> None: ...
