"""Routes each request to the group that owns its table. Must be used from a single event loop.

SDKs use a single endpoint and do not follow redirects, so members forward requests themselves. A table's group is found
by hashing the table's *prefix* (the part of its name before the first dot) as if the prefix were a key.

A forwarded request keeps its headers, so the owning group can check the signature and recognise a retry. An extra
header names the intended store and group. The receiver checks that header, and never forwards the request again.
"""

import asyncio
from operator import itemgetter
from typing import Any
from urllib.parse import quote
lazy from collections.abc import Awaitable, Callable, Mapping

import msgspec

from tenure._api.groups import SLOTS, slot_of
from tenure.adapters.dynamodb import shapes
from tenure.adapters.dynamodb.errors import invalid
from tenure.adapters.dynamodb.forwarding import unavailable_reply
from tenure.adapters.dynamodb.schema import ARN
from tenure.adapters.dynamodb.service import Reply
from tenure.adapters.dynamodb.streams import decode_iterator
from tenure.engine._directory.share import Share
lazy from tenure._dynamodb.point_reads import PointReads
lazy from tenure.adapters.dynamodb.forwarding import Forwarder

__all__ = ["CheckedReads", "Router"]

GROUP_HEADER = b"x-tenure-group"
HOP_BY_HOP_HEADERS = frozenset((b"connection", b"content-length", b"expect", b"transfer-encoding", b"upgrade"))
DEFAULT_PAGE_SIZE = 100  # default page size for listings
SEVERAL_PREFIXES_ERROR = (
    "This store has several groups, so all tables in a transaction or batch must have the same name up to the first "
    "dot, such as shop.orders and shop.carts. Give them a common prefix, or send separate batches"
)
CLUSTER_REPLACED_ERROR = (
    "`tenure recover` has replaced this member's cluster: use another member, stop this one, and wipe its directory"
)


def referenced_tables(request: Any) -> list[str]:
    """Return the names or ARNs of the tables that a decoded request refers to."""
    if (name := getattr(request, "table_name", None)) is not None:
        return [name]
    match request:
        case shapes.BatchGetItem() | shapes.BatchWriteItem():
            return list(request.request_items)
        case shapes.TransactGetItems() | shapes.TransactWriteItems():
            actions = (action for item in request.transact_items for action in msgspec.structs.astuple(item))
            return [action.table_name for action in actions if action is not None]
        case shapes.TagResource() | shapes.UntagResource() | shapes.ListTagsOfResource():
            return [request.resource_arn]
        case shapes.DescribeStream() | shapes.GetShardIterator():
            return [request.stream_arn]
        case shapes.GetRecords():
            return [decode_iterator(request.shard_iterator).table]
    return []


def prefix_of(table: str) -> str:
    return (match[1] if (match := ARN.fullmatch(table)) else table).partition(".")[0]


class Router:
    """Decides which group answers a request.

    Attributes:
        forwarder: the connections to the other groups.
        own_group_header: the header line that marks a request as forwarded to this group.
    """

    def __init__(self, store: str, share: Share, forwarder: Forwarder) -> None:
        self._share, self.forwarder = share, forwarder
        self._marks = [quote(Share(group, share.groups).cluster_in(store)).encode() for group in range(share.groups)]
        self.own_group_header = b"\r\n%b: %b\r\n" % (GROUP_HEADER, self._marks[share.group])

    def route(
        self,
        path: str,
        headers: Mapping[bytes, bytes],
        body: bytes,
        here: Callable[[], Reply | Awaitable[Reply]],
        request: Any,
    ) -> Reply | Awaitable[Reply] | None:
        """Return the reply to a request that involves other groups, or None if it should be handled locally.

        `request` is the decoded body, and calling `here` runs the request in this group. Raises `ApiError` if the
        request is invalid.
        """
        if self.forwarder.is_replaced:
            return unavailable_reply(CLUSTER_REPLACED_ERROR)
        prefixes = set(map(prefix_of, referenced_tables(request)))
        # Reject mixed prefixes even if they hash to the same group, so that programs cannot rely on a coincidence.
        if len(prefixes) > 1:
            raise invalid(SEVERAL_PREFIXES_ERROR)
        own = self._share.group
        owner = slot_of(prefixes.pop()) * self._share.groups // SLOTS if prefixes else None
        if GROUP_HEADER in headers:
            if headers[GROUP_HEADER] == self._marks[own] and owner in (None, own):
                return None
            return unavailable_reply(
                f"The request was forwarded to the wrong group ({self._marks[own].decode()}): "
                "give all members the same settings file"
            )
        if owner is not None:
            return None if owner == own else self._forward(owner, path, headers, body)
        if isinstance(request, shapes.ListTables | shapes.ListStreams):
            return self._list_all_groups(request, path, headers, body, here)
        return None

    def _forward(self, group: int, path: str, headers: Mapping[bytes, bytes], body: bytes) -> Awaitable[Reply]:
        lines = [b"%b: %b\r\n" % field for field in headers.items() if field[0] not in HOP_BY_HOP_HEADERS]
        head = b"POST %b HTTP/1.1\r\n%b: %b\r\n" % (path.encode("latin-1"), GROUP_HEADER, self._marks[group])
        return self.forwarder.ask(group, b"".join((head, *lines, b"content-length: %d\r\n\r\n" % len(body), body)))

    async def _list_all_groups(
        self,
        request: shapes.ListTables | shapes.ListStreams,
        path: str,
        headers: Mapping[bytes, bytes],
        body: bytes,
        here: Callable[[], Reply | Awaitable[Reply]],
    ) -> Reply:
        """Merge one page from each group. Fails if any group fails, since a partial listing would look complete."""

        async def page_of(group: int) -> Reply:
            reply = here() if group == self._share.group else self._forward(group, path, headers, body)
            return reply if isinstance(reply, Reply) else await reply

        replies = await asyncio.gather(*map(page_of, range(self._share.groups)))
        if failures := [response for response in replies if response.status != 200]:
            return failures[0]
        pages, limit = [msgspec.json.decode(response.body) for response in replies], request.limit or DEFAULT_PAGE_SIZE
        of_tables = isinstance(request, shapes.ListTables)
        field, last = ("TableNames", "LastEvaluatedTableName") if of_tables else ("Streams", "LastEvaluatedStreamArn")
        merged = sorted(
            (entry for page in pages for entry in page[field]), key=None if of_tables else itemgetter("TableName")
        )
        answer: dict[str, Any] = {field: merged[:limit]}
        if len(merged) > limit or any(last in page for page in pages):
            answer[last] = merged[limit - 1] if of_tables else merged[limit - 1]["StreamArn"]
        return Reply(200, msgspec.json.encode(answer))


class CheckedReads:
    """Wraps the GetItem fast path, disabling it for misrouted requests and if `tenure recover` replaced the cluster."""

    def __init__(self, reads: PointReads, router: Router) -> None:
        self._answer, self._own_group_header, self._forwarder = reads.answer, router.own_group_header, router.forwarder

    def answer(self, data: bytes) -> bytes | None:
        """Try the fast path. It only finds this group's tables, so other requests fall through to the router."""
        if self._forwarder.is_replaced or (GROUP_HEADER in data and self._own_group_header not in data):
            return None
        return self._answer(data)
