"""Typed records: the keys under a prefix, as a mapping from text to a dataclass or pydantic model.

`codec` converts between a model and its JSON, and `unknown_fields` carries a newer model's fields through an update.
The mappings only add a prefix and the codec to the store's own calls.
"""

from tenure._services.records.mappings import AsyncRecords, Records

__all__ = ["AsyncRecords", "Records"]
