"""Keeps passwords in URLs out of Django's error pages and emails."""

from typing import Any

from django.conf import settings
from django.core.signals import request_started

from tenure._configuration.locations import URL_VARIABLE
from tenure.engine._network.urls import without_password


class Url(str):
    """A URL whose `repr` hides the password, since Django only masks settings whose names look sensitive."""

    __slots__ = ()

    def __repr__(self) -> str:
        return repr(without_password(str(self)))


def mask_urls(value: Any) -> Any:
    if type(value) in (list, tuple):
        return type(value)(map(mask_urls, value))
    return Url(value) if isinstance(value, str) and without_password(value) != value else value


def hide_passwords() -> None:
    """Convert URL settings to `Url` objects, so that error reports do not show passwords."""
    if isinstance(value := mask_urls(getattr(settings, URL_VARIABLE, None)), Url):
        settings.TENURE_URL = value
    for params in settings.CACHES.values():
        if isinstance(params, dict) and "LOCATION" in params:
            params["LOCATION"] = mask_urls(params["LOCATION"])
    request_started.connect(hide_in_request)


def hide_in_request(environ: dict[str, Any] | None = None, **_: object) -> None:
    """Hide the password in `request.META`.

    `runserver` copies the environment into `META`, which appears in error reports.
    """
    if environ is not None and URL_VARIABLE in environ:
        environ[URL_VARIABLE] = mask_urls(environ[URL_VARIABLE])
