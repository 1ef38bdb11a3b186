from typing import Any

PROTOCOL_VERSION: int
REFUSAL_NAMES: dict[int, str]

def build_hello(
    *,
    cluster_id: bytes,
    from_: int,
    to: int,
    start_counter: int,
    nonce: int,
    version_min: int = ...,
    version_max: int = ...,
    groups: int = 0,
) -> bytes: ...
def parse_hello(payload: bytes) -> dict[str, Any] | None: ...
def parse_refused(payload: bytes) -> dict[str, Any] | None: ...
def build_refused(
    code: int, *, alive: bool = False, start_counter: int = 0, word: tuple[int, int] = (0, 0), group_nonce: int = 0
) -> bytes: ...
