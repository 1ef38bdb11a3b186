"""The engine with which a command runs the member of a stopped store."""

from typing import Any

from tenure.engine.native import NativeEngine
lazy from tenure.config import Config

ENDLESS_TRIAL_NS = 2**63 - 1  # see `_store/state/level.pyx`


class ProvisionalEngine(NativeEngine):
    """An engine that lacks the store's settings, and so takes no decision that depends on them.

    It evicts nothing, neither applies nor discards what `CONFIG SET` has stored, and leaves an upgrade's trial alone.
    """

    def _core_options(self, config: Config) -> dict[str, Any]:
        unknown = {"uses_stored_settings": False, "upgrade_trial_ns": ENDLESS_TRIAL_NS}
        return super()._core_options(config) | unknown
