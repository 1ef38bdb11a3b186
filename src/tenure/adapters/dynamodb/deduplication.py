"""Deduplicates retried writes.

AWS SDKs give each request an id, and a retry has the same id and body. Each write stores its response under a digest
of the two, in the same transaction as the write itself. A retry receives the stored response and changes nothing, even
if it reaches another member or the leader has changed. The client token of TransactWriteItems works the same way, but
is remembered for longer.

Responses are grouped by time period, so that old ones can be deleted a period at a time.

With `ReturnValues`, a response can be as large as an item. Older releases can only read responses stored in one piece,
so each period has a budget for storing large responses that way. Once the budget is spent, responses are split into
*parts*: each large attribute is stored under a digest of its content. Repeatedly incrementing a counter in a large item
thus stores the other attributes only once. When the parts exceed a size limit, the least recently used are evicted. A
retry that needs an evicted part still changes nothing, but gets an error saying the response is no longer available.
"""

from collections import OrderedDict
from hashlib import blake2b
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Iterator

import msgspec
from msgspec import Struct

from tenure.adapters.dynamodb.errors import ApiError
from tenure.adapters.dynamodb.schema import scan_in_batches
lazy from tenure.adapters.dynamodb.operation import Answer
lazy from tenure.adapters.space import Reader, Writer

__all__ = ["INVOCATIONS", "TOKENS", "StoredParts", "expired_response_keys", "once_per_request", "once_per_token"]

PERIOD_BYTES = 5
ID_BYTES = 16
SMALL_RESPONSE_BYTES = 512  # responses up to this size are stored whole
PART_BYTES = 128  # attributes up to this size are not stored separately
MAX_PARTS_BYTES = 64 << 20  # limit on the total size of the parts that one member stores
UNSPLIT_BUDGET_BYTES = 4 << 20  # each member's budget per period for large responses that are not split
PART_PREFIX = b"\xff" * 4  # key prefix of parts within a period; sorts after the responses
SPLIT_RESPONSE_MARKER = b"\x00"  # first byte of a split response; JSON never starts with it
ENCODER = msgspec.json.Encoder()


class Memory(NamedTuple):
    """The key prefix and minimum retention time for one kind of stored response."""

    start: bytes
    period_s: int

    def period(self, now: float) -> int:
        """Return the number of the period that contains `now`."""
        return int(now // self.period_s)

    def key(self, period: int, digest: bytes = b"") -> bytes:
        """Return the key of a stored response."""
        return self.start + period.to_bytes(PERIOD_BYTES, "big") + digest

    def find(self, reader: Reader, now: float, digest: bytes) -> bytes | None:
        """Find a stored response in this period or an adjacent one."""
        current = self.period(now)
        for period in (current, current - 1, current + 1):
            answer = reader.get(self.key(period, digest))
            if answer is not None:
                return answer
        return None


# SDKs time out after a minute and then retry within a second, so two minutes is long enough.
INVOCATIONS = Memory(b"A", 120)
TOKENS = Memory(b"K", 600)  # a client token is valid for one period (see `once_per_token`)


class InParts(Struct, array_like=True):
    """The stored form of a large response.

    Attributes:
        rest: the response without its large attributes.
        parts: the keys of the large attributes, without the period prefix.
    """

    rest: dict[str, Any]
    parts: dict[str, bytes]


class StoredParts:
    """The response parts that this member has stored, least recently used first.

    If a write is aborted or restarted, this list may include parts that were never stored. Evicting them is harmless.
    """

    def __init__(self, limit: int = MAX_PARTS_BYTES, whole: int = UNSPLIT_BUDGET_BYTES) -> None:
        """Allow up to `limit` bytes of parts in total, and `whole` bytes of large, unsplit responses per period."""
        self.limit = limit
        self.size = 0
        self.sizes: OrderedDict[bytes, int] = OrderedDict()
        self.whole = whole
        self.unsplit_budget = (0, whole)

    def needed(self, period: int, size: int) -> bool:
        """Whether a response of this size must be split."""
        if size <= SMALL_RESPONSE_BYTES:
            return False
        budget_period, left = self.unsplit_budget
        if budget_period != period:
            left = self.whole
        if size > left:
            return True
        self.unsplit_budget = (period, left - size)
        return False

    def keep(self, writer: Writer, period: int, content: bytes) -> bytes:
        """Store a part unless it is already stored. Returns its key without the period prefix."""
        digest = PART_PREFIX + digest_of(content)
        key = INVOCATIONS.key(period, digest)
        if writer.get(key) is None:
            writer.put(key, content)
        if key not in self.sizes:
            self.sizes[key] = len(content)
            self.size += len(content)
        self.sizes.move_to_end(key)
        return digest

    def surplus(self) -> list[bytes]:
        """Return the parts to delete from the store, and remove them from this list."""
        evicted = []
        while self.size > self.limit:
            key, size = self.sizes.popitem(last=False)
            self.size -= size
            evicted.append(key)
        return evicted


def once_per_request(
    work: Callable[[Writer], Answer], now: float, invocation: bytes, operation: str, body: bytes, parts: StoredParts
) -> Callable[[Writer], bytes]:
    """Wrap `work` so that it runs only once, even if the request is retried."""
    digest = digest_of(invocation, operation.encode(), body)
    surplus: list[bytes] = []  # outlives each attempt, so that a retry repeats an aborted attempt's deletions

    def once(writer: Writer) -> bytes:
        stored = INVOCATIONS.find(writer, now, digest)
        if stored is not None:
            return stored if stored[:1] != SPLIT_RESPONSE_MARKER else reassemble(writer, stored)
        answer = work(writer)
        encoded = record = ENCODER.encode(answer)
        period = INVOCATIONS.period(now)
        if "Attributes" in answer and parts.needed(period, len(encoded)):
            record = store_in_parts(writer, period, answer, parts)
        writer.put(INVOCATIONS.key(period, digest), record)
        surplus.extend(parts.surplus())
        for key in surplus:
            if key not in parts.sizes:
                writer.delete(key)
        return encoded

    return once


def store_in_parts(writer: Writer, period: int, answer: Answer, parts: StoredParts) -> bytes:
    """Store a large response in parts, and return the record that points to them."""
    small: dict[str, Any] = {}
    large: dict[str, bytes] = {}
    for name, value in answer["Attributes"].items():
        encoded = ENCODER.encode(value)
        if len(encoded) > PART_BYTES:
            large[name] = parts.keep(writer, period, encoded)
        else:
            small[name] = value
    whole = ENCODER.encode(InParts({**answer, "Attributes": small}, large))
    return SPLIT_RESPONSE_MARKER + period.to_bytes(PERIOD_BYTES, "big") + parts.keep(writer, period, whole)


def reassemble(reader: Reader, kept: bytes) -> bytes:
    """Reassemble a response from its parts.

    Raises:
        ApiError: a part is no longer kept.
    """
    start = INVOCATIONS.start + kept[len(SPLIT_RESPONSE_MARKER) : len(SPLIT_RESPONSE_MARKER) + PERIOD_BYTES]

    def part(digest: bytes) -> bytes:
        content = reader.get(start + digest)
        if content is None:
            raise ApiError(
                "InternalServerError",
                "The request was carried out, but its response is no longer available",
                status=500,
            )
        return content

    whole = msgspec.json.decode(part(kept[len(SPLIT_RESPONSE_MARKER) + PERIOD_BYTES :]), type=InParts)
    whole.rest["Attributes"] |= {name: msgspec.Raw(part(digest)) for name, digest in whole.parts.items()}
    return ENCODER.encode(whole.rest)


def once_per_token(
    work: Callable[[Writer], Answer], now: float, token: str, content: bytes, repeated: bytes, *, expires: bool
) -> Callable[[Writer], bytes]:
    """Wrap `work` so that it runs once per client token. A retry is answered with `repeated`.

    A client may reuse a token after ten minutes. If the store supports TTLs (`expires`), the token expires then.
    Otherwise it is deleted up to ten minutes late, along with the other tokens from the same period.
    """
    digest = digest_of(token.encode())
    content_digest = digest_of(content)
    ttl = {"ttl_ms": TOKENS.period_s * 1000} if expires else {}

    def once(writer: Writer) -> bytes:
        stored_digest = TOKENS.find(writer, now, digest)
        if stored_digest is None:
            answer = ENCODER.encode(work(writer))
            writer.put(TOKENS.key(TOKENS.period(now), digest), content_digest, **ttl)
            return answer
        if stored_digest != content_digest:
            raise ApiError(
                "IdempotentParameterMismatchException",
                "The request uses the same client token as a previous, but non-identical request. "
                "Do not reuse a client token with different requests, unless the requests are identical",
            )
        return repeated

    return once


def digest_of(*parts: bytes) -> bytes:
    """Hash several byte strings into a short digest. The boundaries between them affect the result."""
    digest = blake2b(digest_size=ID_BYTES)
    for part in parts:
        digest.update(len(part).to_bytes(8, "big"))
        digest.update(part)
    return digest.digest()


def expired_response_keys(reader: Reader, now: float) -> Iterator[bytes]:
    """Yield the keys of stored responses whose retry window has passed."""
    for memory in (INVOCATIONS, TOKENS):
        for key, _ in scan_in_batches(reader, memory.start, memory.key(max(memory.period(now) - 1, 0))):
            yield key
