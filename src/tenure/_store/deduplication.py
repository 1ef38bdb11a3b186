"""The Python exports of `deduplication.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import encode_deduplicated as encode
from tenure._store.compiled import header_for_client, in_lane
