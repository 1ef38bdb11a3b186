"""tenure as a Django app: add "tenure.django" to `INSTALLED_APPS`, and set `TENURE_URL`. See docs/django.md."""

from typing import TYPE_CHECKING

lazy from tenure.store import Store

store: Store
"""The store that the project's processes on one machine share. Management commands open it on first use."""

__all__ = ["store"]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Provide `store` lazily, so that commands such as `collectstatic` can run during an image build."""
        if name != "store":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from tenure.django._stores import imported_store

        return imported_store()
