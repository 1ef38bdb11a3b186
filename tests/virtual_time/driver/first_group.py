"""A store for tests that decide which groups have work. It is here because the driver cannot import the harness."""

from tenure.store import Store
lazy from tenure.engine import NativeEngine


class FirstGroupStore(Store):
    """Keeps every key in an engine's first group, however many groups the engine has."""

    def __init__(self, engine: NativeEngine) -> None:
        self._open_first_group(engine)
