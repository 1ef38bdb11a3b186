"""`frozen_time`: freezegun, as users' tests apply it to tenure."""

from __future__ import annotations

import sys

from freezegun import freeze_time


def frozen_time():
    """Freeze time for tenure and the standard library. The harness's waits keep the real clock, so they still end.

    freezegun reads every attribute of the modules that it does not ignore. In the libraries that other tests have
    imported, that would take long and trigger their lazy imports.
    """
    others = {name.partition(".")[0] for name in sys.modules.copy()} - {*sys.stdlib_module_names, "tenure", "tests"}
    others -= {"_pytest", "pluggy"}  # a call gets the real time if one of its nearest five callers is ignored
    return freeze_time("2024-03-01", ignore=[*others, "tests.harness.waiting"])
