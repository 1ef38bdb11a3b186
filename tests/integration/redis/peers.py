"""Real Redis programs that the tests compare with. They are optional on a developer's machine and required in CI."""

from __future__ import annotations

import os
from typing import NoReturn

import pytest


def lacking(message: str) -> NoReturn:
    """Skip the test because a program is missing. CI installs them all, so there it fails instead."""
    if os.environ.get("CI") == "true":
        pytest.fail(message)
    pytest.skip(message)
