"""Edits settings for the admin page, and undoes such edits.

An edit is refused unless it fits the field's type. Only the service can run its own validators, so the previous value
is kept in case the service rejects the new one. It is kept in this process's memory, because it may be a secret.
"""

import threading
from typing import NamedTuple
lazy from collections.abc import Mapping

from tenure._api import reads
from tenure._api.codec import encode, locks, transaction
from tenure._api.commands import outcome, seconds_until
from tenure._api.holders import notice_request
from tenure._api.views import WriteBuffer
from tenure._observation.inspection import inspect
from tenure._observation.service import declared_field, digest_of, is_invalid, is_secret, is_setting, value_json
from tenure._observation.setting_values import editable_text, type_error
from tenure._process.clock import now_s
from tenure._services.settings.secrets import mark_name
from tenure.admin import wire
from tenure.admin.contents import INSPECT_TIMEOUT_S, hex_field, inspect_groups, text_field
from tenure.admin.edits import logger
from tenure.errors import InvalidArgument
lazy from tenure._api.groups import Groups
lazy from tenure._services.settings.catalog import Field

__all__: list[str] = []

MAX_REMEMBERED_EDITS = 100
CONFLICT_ERROR = "the setting has changed since it was listed, so it was not updated."


class Edit(NamedTuple):
    """A setting's stored value before and after an edit. None means that the key did not exist."""

    before: bytes | None
    after: bytes | None


class StoredSetting:
    """The newest value of one setting, read in order to replace it. Raises `HttpRefusal` if `key` is no setting."""

    def __init__(self, groups: Groups, key: bytes) -> None:
        groups.check_key(key)
        self._key, self._deadline = key, now_s() + INSPECT_TIMEOUT_S
        first, *others = groups.backends
        declaring = (group for group in groups.backends if others and is_setting(inspect(group, self._deadline), key))
        self._backend = next(declaring, first)
        self._buffer = WriteBuffer(reads.newest_state(self._backend, INSPECT_TIMEOUT_S))
        self.inspection = inspect_groups(groups)
        if not is_setting(self.inspection, key):
            raise wire.HttpRefusal("no running process uses this setting.", http_code="not_found")
        self.value = self._buffer.get(key)

    def replace(self, value: bytes | None) -> None:
        """Store `value` and keep the key's TTL, or delete the key if `value` is None. Refuses a concurrent change."""
        if value is None:
            self._buffer.delete(self._key)
            is_done = transaction.decode(self._send(self._buffer.request()))[0] == transaction.DONE
        else:
            condition = (b"NX",) if self.value is None else (b"IFEQ", self.value, b"KEEPTTL")
            is_done = outcome(self._send(encode([b"SET", self._key, value, *condition]))) is not None
        if not is_done:
            raise wire.HttpRefusal(CONFLICT_ERROR, http_code="conflict")

    def remove_secret_mark(self) -> None:
        """Stop hiding the key's future values."""
        self._send(notice_request(locks.RELEASE, mark_name(self._key)))

    def _send(self, request: bytes) -> bytes:
        return self._backend.send(request, seconds_until(self._deadline))


class SettingEditor:
    """Handles the edits of one endpoint, and remembers the last edit of each setting. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._edits: dict[bytes, Edit] = {}

    def edit(self, groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
        """Store `value` if the current value still matches `digest`. A null value deletes the key."""
        wire.check_known_fields(request, "id", "digest", "value")
        key = hex_field(request, "id")
        value = None if request.get("value", 0) is None else text_field({"value": None, **request}, "value")
        setting = StoredSetting(groups, key)
        log_request(client, "delete" if value is None else "change", key)
        field, is_hidden = declared_field(setting.inspection, key), is_secret(setting.inspection, key)
        if digest_of(setting.value, is_secret=is_hidden) != request.get("digest"):
            # An earlier attempt may have stored the value, but timed out. For a secret, success would confirm a guess.
            if setting.value == value and (value is None or not is_hidden):
                return {}
            raise wire.HttpRefusal(CONFLICT_ERROR, http_code="conflict")
        check_edit(field._replace(is_secret=is_hidden), setting.value, value)
        setting.replace(value)
        if value is None and is_hidden and field.type and not field.is_secret:
            # The secret is gone, and the field now has another type. Restoring the value would reveal it.
            self._forget(key)
            setting.remove_secret_mark()
            return {}
        # After several rejected attempts, the value to restore is the one from before the first.
        last = self._undoable(key, setting.value) if is_invalid(setting.inspection, key) else None
        with self._lock:
            self._edits.pop(key, None)
            self._edits[key] = Edit(setting.value if last is None else last.before, value)
            if len(self._edits) > MAX_REMEMBERED_EDITS:
                del self._edits[next(iter(self._edits))]
        return {}

    def restore(self, groups: Groups, request: Mapping[str, object], client: str) -> dict[str, object]:
        """Undo the last edit of a setting, unless its value has changed since."""
        wire.check_known_fields(request, "id")
        setting = StoredSetting(groups, key := hex_field(request, "id"))
        log_request(client, "restore", key)
        if (last := self._undoable(key, setting.value)) is None:
            raise wire.HttpRefusal(
                "the current value was not saved through this endpoint, so the previous one is unknown.",
                http_code="conflict",
            )
        setting.replace(last.before)
        self._forget(key)
        return {}

    def can_restore(self, key: bytes, stored: bytes | None) -> bool:
        """Whether `restore` would succeed while the key holds `stored`."""
        return self._undoable(key, stored) is not None

    def _undoable(self, key: bytes, stored: bytes | None) -> Edit | None:
        with self._lock:
            last = self._edits.get(key)
        return last if last is not None and last.after == stored != last.before else None

    def _forget(self, key: bytes) -> None:
        with self._lock:
            self._edits.pop(key, None)


def read_current_setting(groups: Groups, request: Mapping[str, object]) -> dict[str, object]:
    """Return a setting's newest value, with the digest that an edit of it needs. A listing may be out of date."""
    wire.check_known_fields(request, "id")
    setting = StoredSetting(groups, key := hex_field(request, "id"))
    field = declared_field(setting.inspection, key)._replace(is_secret=is_secret(setting.inspection, key))
    return value_json(field, setting.value) | {"is_secret": field.is_secret}


def check_edit(field: Field, stored: bytes | None, value: bytes | None) -> None:
    """Raise `InvalidArgument` if replacing `stored` with `value` is certainly a mistake."""
    if value is None:
        if field.type and field.default is None:
            raise InvalidArgument("this setting has no default, so it cannot be deleted.", field="value")
    elif not value and editable_text(field, stored) is None:  # the editor opened empty, and nothing was typed
        raise InvalidArgument('nothing was entered. To store empty text, enter "".', field="value")
    elif field.is_secret and not value.decode(errors="replace").strip():
        raise InvalidArgument("not saved, because a secret must not be blank.", field="value")
    elif (error := type_error(field, value)) is not None:
        raise InvalidArgument(f"not saved, because the type is {field.type}: {error}", field="value")


def log_request(client: str, action: str, key: bytes) -> None:
    logger.info("%s asked to %s the setting %r", client, action, key, extra={"event": "setting_asked", "who": client})
