from collections.abc import Callable
from datetime import timedelta
from typing import Any

from typing_extensions import disjoint_base

@disjoint_base
class JsonReads:
    def __init__(self, store: object, decode: Callable[[bytes | str, bytes], Any]) -> None: ...
    def get(
        self,
        key: bytes | str,
        default: Any = None,
        *,
        max_age: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> Any:
        """Return the value of `key`, decoded from JSON, or `default` if the key does not exist.

        Each call returns a new object, so changing that object stores nothing.

        Args:
            key: text or bytes.
            default: the result for a missing key.
            max_age: seconds by which the result may be out of date, so that it can come from local memory. None: the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            InvalidArgument: the stored value is not JSON.
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
