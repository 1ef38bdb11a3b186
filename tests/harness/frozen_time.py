"""Applies freezegun to tenure, as a user's tests would."""

import sys

from freezegun import freeze_time


def frozen_time():
    """Freeze time for tenure and the standard library. Harness timeouts still use the real clock.

    freezegun reads every attribute of the modules that it does not ignore. In the libraries that other tests have
    imported, that would take long and trigger their lazy imports.
    """
    others = {name.partition(".")[0] for name in sys.modules.copy()} - {*sys.stdlib_module_names, "tenure", "tests"}
    others -= {"_pytest", "pluggy"}  # freezegun returns real time if an ignored module is within five stack frames
    return freeze_time("2024-03-01", ignore=[*others, "tests.harness.waiting"])
