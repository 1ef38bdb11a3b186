from datetime import timedelta
from typing import Any

from typing_extensions import disjoint_base

@disjoint_base
class JsonReads:
    def __init__(self, raw: object) -> None: ...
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
            default: the value to return if the key does not exist.
            max_age: allow a result up to this many seconds old, so that it can come from local memory. By default, the
                read sees every acknowledged write.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            InvalidArgument: the stored value is not JSON.
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `Closed`. All are in `tenure.errors`.
        """
