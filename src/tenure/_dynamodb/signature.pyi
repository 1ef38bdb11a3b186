from collections.abc import Callable, Mapping
from typing import Protocol, final

class _Verifier(Protocol):
    @property
    def secrets(self) -> Mapping[str, str]: ...

@final
class Signer:
    def __init__(
        self, key: str, secret: str, day: bytes, scope: bytes, names: tuple[bytes, ...], derived: bytes
    ) -> None: ...

@final
class Signatures:
    def __init__(
        self,
        verifier: _Verifier,
        signer: Callable[[bytes], Signer | None],
        signed_at: Callable[[bytes], float],
        max_skew_s: float,
    ) -> None: ...
