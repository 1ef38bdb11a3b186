"""`Router`: in a store with several groups, passes a request on to the group that owns its table. One event loop.

SDKs know one endpoint and follow no redirection. A table's *prefix*, its name up to the first dot, is hashed like a
key. A forwarded request keeps its headers, so the owner checks the signature and recognises a retry. One more header
names the store and the group that the sender means. The receiver checks it, and never passes the request on.
"""

from __future__ import annotations

import asyncio
from operator import itemgetter
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec

from tenure._api.groups import SLOTS, slot_of
from tenure.adapters.dynamodb import shapes
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.forwarding import unavailable
from tenure.adapters.dynamodb.schema import ARN
from tenure.adapters.dynamodb.service import Reply
from tenure.adapters.dynamodb.streams import bookmark_in
from tenure.engine._directory.share import Share

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from tenure._dynamodb.point_reads import PointReads
    from tenure.adapters.dynamodb.forwarding import Forwarder

__all__ = ["CheckedReads", "Router"]

MARK = b"x-tenure-group"
OF_THE_CONNECTION = frozenset((b"connection", b"content-length", b"expect", b"transfer-encoding", b"upgrade"))
PAGE = 100  # of a listing without a limit
SEVERAL_PREFIXES = (
    "This store has several groups, so all tables of a transaction or a batch need the same name up to the first dot, "
    "such as shop.orders and shop.carts. Give them a common prefix, or send separate batches"
)
REPLACED = (
    "`tenure recover` has replaced this member's cluster: use another member, stop this one, and wipe its directory"
)


def tables_of(request: Any) -> list[str]:
    """Return the tables that a decoded request concerns, by name or ARN."""
    if (name := getattr(request, "table_name", None)) is not None:
        return [name]
    match request:
        case shapes.BatchGetItem() | shapes.BatchWriteItem():
            return list(request.request_items)
        case shapes.TransactGetItems() | shapes.TransactWriteItems():
            actions = (one for item in request.transact_items for one in msgspec.structs.astuple(item))
            return [one.table_name for one in actions if one is not None]
        case shapes.TagResource() | shapes.UntagResource() | shapes.ListTagsOfResource():
            return [request.resource_arn]
        case shapes.DescribeStream() | shapes.GetShardIterator():
            return [request.stream_arn]
        case shapes.GetRecords():
            return [bookmark_in(request.shard_iterator).table]
    return []


def prefix_of(table: str) -> str:
    return (match[1] if (match := ARN.fullmatch(table)) else table).partition(".")[0]


class Router:
    """Decides which group answers a request.

    Attributes:
        forwarder: the connections to the other groups.
        own_mark: the line that a request for this group has among its headers.
    """

    def __init__(self, store: str, share: Share, forwarder: Forwarder) -> None:
        self._share, self.forwarder = share, forwarder
        self._marks = [quote(Share(one, share.groups).cluster_in(store)).encode() for one in range(share.groups)]
        self.own_mark = b"\r\n%b: %b\r\n" % (MARK, self._marks[share.group])

    def route(
        self,
        path: str,
        headers: Mapping[bytes, bytes],
        body: bytes,
        here: Callable[[], Reply | Awaitable[Reply]],
        request: Any,
    ) -> Reply | Awaitable[Reply] | None:
        """Return the reply to a request, or None if this group answers it alone. Raises `ApiError`.

        `request` is the decoded body. `here` returns this group's reply to it.
        """
        if self.forwarder.is_replaced:
            return unavailable(REPLACED)
        prefixes = set(map(prefix_of, tables_of(request)))
        if len(prefixes) > 1:  # even if their groups are the same, so that no program works by luck
            raise invalid(SEVERAL_PREFIXES)
        own = self._share.group
        owner = slot_of(prefixes.pop()) * self._share.groups // SLOTS if prefixes else None
        if MARK in headers:
            if headers[MARK] == self._marks[own] and owner in (None, own):
                return None
            return unavailable(
                f"The request was passed to {self._marks[own].decode()}, which is not its group: "
                "give all members the same settings file"
            )
        if owner is not None:
            return None if owner == own else self._forward(owner, path, headers, body)
        if isinstance(request, shapes.ListTables | shapes.ListStreams):
            return self._list(request, path, headers, body, here)
        return None

    def _forward(self, group: int, path: str, headers: Mapping[bytes, bytes], body: bytes) -> Awaitable[Reply]:
        lines = [b"%b: %b\r\n" % field for field in headers.items() if field[0] not in OF_THE_CONNECTION]
        head = b"POST %b HTTP/1.1\r\n%b: %b\r\n" % (path.encode("latin-1"), MARK, self._marks[group])
        return self.forwarder.ask(group, b"".join((head, *lines, b"content-length: %d\r\n\r\n" % len(body), body)))

    async def _list(
        self,
        request: shapes.ListTables | shapes.ListStreams,
        path: str,
        headers: Mapping[bytes, bytes],
        body: bytes,
        here: Callable[[], Reply | Awaitable[Reply]],
    ) -> Reply:
        """Merge one page of every group. A listing without one group's tables would look complete, so it fails."""

        async def page_of(group: int) -> Reply:
            reply = here() if group == self._share.group else self._forward(group, path, headers, body)
            return reply if isinstance(reply, Reply) else await reply

        replies = await asyncio.gather(*map(page_of, range(self._share.groups)))
        if failures := [one for one in replies if one.status != 200]:
            return failures[0]
        pages, limit = [msgspec.json.decode(one.body) for one in replies], request.limit or PAGE
        of_tables = isinstance(request, shapes.ListTables)
        field, last = ("TableNames", "LastEvaluatedTableName") if of_tables else ("Streams", "LastEvaluatedStreamArn")
        found = sorted(
            (one for page in pages for one in page[field]), key=None if of_tables else itemgetter("TableName")
        )
        answer: dict[str, Any] = {field: found[:limit]}
        if len(found) > limit or any(last in page for page in pages):
            answer[last] = found[limit - 1] if of_tables else found[limit - 1]["StreamArn"]
        return Reply(200, msgspec.json.encode(answer))


class CheckedReads:
    """The GetItem fast path, unless the request was meant for another group or store, or the cluster was replaced."""

    def __init__(self, reads: PointReads, router: Router) -> None:
        self._answer, self._own_mark, self._forwarder = reads.answer, router.own_mark, router.forwarder

    def answer(self, data: bytes) -> bytes | None:
        """See `PointReads.answer`. It knows only the tables of this group, and leaves all others to the router."""
        if self._forwarder.is_replaced or (MARK in data and self._own_mark not in data):
            return None
        return self._answer(data)
