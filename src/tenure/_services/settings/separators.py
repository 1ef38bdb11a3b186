"""Finds values that a prefix without its separator would hide, such as `flags/payments` under the prefix `flags`.

Such a prefix is not refused, since a program may really keep its value in `flagspayments`. A field counts as invalid
only while it has no value of its own, and another key differs from the field's by nothing but a separator.
"""

lazy from collections.abc import Mapping

from tenure._services.settings.models import Unusable

SEPARATORS = "/:.-_"


class MissingSeparator:
    """Recognizes the keys that have a separator between the prefix and a field's name.

    Attributes:
        names: those keys, without the prefix. Empty if the prefix is empty or already ends with a separator.
    """

    def __init__(self, prefix: str, keys_by_field: Mapping[str, frozenset[str]]) -> None:
        self._prefix = prefix
        own = {key: keys for keys in keys_by_field.values() for key in keys}
        separators = SEPARATORS if prefix[-1:].isalnum() else ""
        self._alternatives = {mark + key: own[key] for mark in separators for key in own if mark + key not in own}
        self.names = self._alternatives.keys()

    def reject_hidden(self, values: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return an `Unusable` value for each field whose only value in `values` is behind a separator."""
        return {
            name[1:]: Unusable.because(
                f"its value is stored in {self._prefix + name!r}, but the prefix {self._prefix!r} lacks that "
                f"separator: declare the prefix as {self._prefix + name[0]!r}, or delete that key"
            )
            for name in sorted(self.names & values.keys())
            if self._alternatives[name].isdisjoint(values)
        }
