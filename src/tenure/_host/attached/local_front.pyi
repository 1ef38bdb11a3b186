from typing import Final, Self, final

from tenure._host.front_end import FrontEnd

CALL: Final[int]
FENCE: Final[int]
GIVE_UP: Final[int]

@final
class LocalFrontEnd(FrontEnd):
    def __new__(cls, channel_listener: int) -> Self: ...

def exchange(fd: int, frame: bytes, wait_ms: int) -> tuple[int, tuple[int, int, int, bytes] | bytes]: ...
