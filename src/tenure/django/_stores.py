"""The stores that a project's settings name. Each is opened once in a process, and forked workers inherit it."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from django.conf import settings
from django.views.decorators.debug import sensitive_variables

import tenure
from tenure._process.forks import PerProcess
from tenure._urls import without_password

if TYPE_CHECKING:
    from tenure._configuration.values import Value
    from tenure.store import Store

__all__ = ["hide_password", "opened", "options", "project_value", "store_of"]

opened: dict[object, Store] = {}
opening = PerProcess(threading.RLock).get


class Url(str):
    """Django's error pages and mails show the `repr` of every setting whose name does not sound secret."""

    __slots__ = ()

    def __repr__(self) -> str:
        return repr(without_password(str(self)))


def project_value() -> Value | None:
    """The setting `TENURE_URL`; None: `tenure.open` reads the variable."""
    return getattr(settings, "TENURE_URL", None)


def options() -> dict[str, Any]:
    """The further arguments of `tenure.open`."""
    return {"shared": True, **getattr(settings, "TENURE_OPTIONS", {})}


def hide_password() -> None:
    """Keep the password of the setting's URL out of error reports."""
    if isinstance(value := project_value(), str) and without_password(value) != value:
        settings.TENURE_URL = Url(value)


@sensitive_variables()
def store_of(value: Value | None) -> Store:
    """Return the store of a value; None: the project's."""
    with opening():
        if value not in opened:
            opened[value] = tenure.open(value, shared=True) if value else tenure.open(project_value(), **options())
        return opened[value]
