"""System checks. They open no store and no port, so they can run beside the service or while an image is built."""

from __future__ import annotations

import inspect
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

import tenure
from tenure._api import stand_in
from tenure._configuration.values import Directory, SettingsFile, location_of
from tenure._installation import require_compiled_core
from tenure.django._stores import options, project_value
from tenure.django.cache import configured_caches, has_sessions
from tenure.engine._arguments import MemberArguments, fields_of
from tenure.errors import TenureError

__all__ = ["check_caches", "check_deployment", "check_store"]

CACHED_SESSIONS = ("django.contrib.sessions.backends.cache", "django.contrib.sessions.backends.cached_db")


def member() -> tuple[str, MemberArguments] | None:
    """Return the project's directory and its member's arguments; None for a URL. It raises as `tenure.open` would."""
    inspect.signature(tenure.open).bind(None, **options())
    if not isinstance(location := location_of(project_value()), Directory | SettingsFile):
        return None
    require_compiled_core()
    from tenure._configuration.members import member_of

    return member_of(location, MemberArguments(**fields_of(MemberArguments, options())))


def check_store(**_: object) -> list[Any]:
    """Check `TENURE_URL` and `TENURE_OPTIONS`. Tests use neither."""
    if stand_in.is_installed():
        return []
    try:
        found = member()
    except (TenureError, ImportError) as error:
        hint = 'In the settings: TENURE_URL = os.environ.get("TENURE_URL", BASE_DIR / "data")'
        return [checks.Error(f"The store cannot be opened: {error}", hint=hint, id="tenure.E001")]
    except TypeError as error:
        return [checks.Error(f"TENURE_OPTIONS must hold arguments of tenure.open: {error}", id="tenure.E002")]
    if found is not None and not Path(found[0]).is_absolute():
        message = f"The store's directory {found[0]} is relative, so a command that runs elsewhere finds another store."
        return [checks.Warning(message, hint='Give the whole path, such as BASE_DIR / "data".', id="tenure.W001")]
    return []


def check_deployment(**_: object) -> list[Any]:
    """For `check --deploy`."""
    try:
        found = member()
    except (TenureError, ImportError, TypeError):  # `check_store` reports it
        return []
    if found is None or len(found[1].members or ()) > 1:
        return []
    message = "The store has one member. Each machine that runs this project has separate locks, limits and sessions."
    hint = "For several machines, list their members, or give a URL. For one machine, silence this check."
    return [checks.Warning(message, hint=hint, id="tenure.W002")]


def check_caches(**_: object) -> list[Any]:
    """Check the caches whose backend is tenure's."""
    found: list[Any] = []
    owners: dict[object, str] = {}
    for alias, backend, params in configured_caches():
        try:
            cache = backend(params.get("LOCATION", ""), params)
        except ImproperlyConfigured as error:
            found.append(checks.Error(f"The cache {alias!r} is invalid: {error}", id="tenure.E003"))
            continue
        if (owner := owners.setdefault((params.get("LOCATION") or None, cache.database), alias)) != alias:
            message = f"The caches {owner!r} and {alias!r} share database {cache.database}, so clear() empties both."
            found.append(checks.Warning(message, hint='Give one another "database" in OPTIONS.', id="tenure.W003"))
        reads_sessions = settings.SESSION_ENGINE in CACHED_SESSIONS and alias == settings.SESSION_CACHE_ALIAS
        if reads_sessions and cache.max_age_s:
            message = (
                f"The cache {alias!r} has sessions and a max_age, so another machine may miss a login or a logout."
            )
            found.append(checks.Warning(message, hint="Give sessions a cache of their own.", id="tenure.W004"))
        if alias == "default" and cache.evictable is None and has_sessions(alias):
            message = "The default cache has the sessions, so none of its entries is evicted at a memory limit."
            hint = (
                'Give sessions a cache of their own, and add "evictable": True to the OPTIONS of the default cache: '
                "the store keeps its protection until then. If nothing is to be evicted, set that option to False."
            )
            found.append(checks.Info(message, hint=hint, id="tenure.I001"))
    return found
