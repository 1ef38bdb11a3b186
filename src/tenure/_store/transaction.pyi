from collections.abc import Mapping, Sequence
from typing import Final

DONE: Final[int]
CHANGED: Final[int]
FULL: Final[int]
NOT_HELD: Final[int]

def encode(
    database: int,
    version: int,
    keys: Mapping[bytes, bool],
    ranges: Sequence[tuple[bytes, bytes | None, int]],
    writes: Mapping[bytes, tuple[bytes | None, int] | None],
    required: Sequence[tuple[bytes, int, int]] = (),
) -> bytes: ...
def decode(answer: bytes) -> tuple[int, int]: ...
