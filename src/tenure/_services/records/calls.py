"""The `records` method of `KeyValue` and `AsyncKeyValue`."""

from tenure._services.records import AsyncRecords, Records
from tenure._services.records.codec import RecordCodec
lazy from tenure._api.commands import Key


class RecordCalls:
    """The mixin that adds `records` to `KeyValue`."""

    def records[M](self, prefix: Key, model: type[M]) -> Records[M]:
        """Return the keys under `prefix` as a typed mapping: `users = store.records("users/", User)`.

        Each record is stored as JSON, under the prefix followed by its id. This call does not contact the group.

        Args:
            prefix: text or bytes. All keys with this prefix must be records of this model.
            model: a dataclass or a pydantic 2 model. A dataclass can have the same field types as for `settings`.

        Raises:
            InvalidArgument: the prefix is empty, or the model or one of its field types is not supported.
        """
        return Records(self, RecordCodec(prefix, model))


class AsyncRecordCalls:
    """The mixin that adds `records` to `AsyncKeyValue`."""

    def records[M](self, prefix: Key, model: type[M]) -> AsyncRecords[M]:
        """Return the keys under `prefix` as `AsyncRecords`: `await users.get("ann")`. See `KeyValue.records`."""
        return AsyncRecords(self, RecordCodec(prefix, model))
