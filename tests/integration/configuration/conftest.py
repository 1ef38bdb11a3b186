"""Each test starts in an empty working directory, with the store's environment variables unset."""

import os

import pytest

from tenure._configuration import unused
from tenure._configuration.variables import CONFIG_VARIABLES, MEMBER, OTHER_VARIABLES


@pytest.fixture(autouse=True)
def variables(tmp_path, monkeypatch):
    """`variables(url="data")` sets `TENURE_URL`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(unused, "used", set())
    for name in {f"TENURE_{name.upper()}" for name in (*MEMBER, *OTHER_VARIABLES, *CONFIG_VARIABLES)} & set(os.environ):
        monkeypatch.delenv(name)

    def change(**values):
        for name, value in values.items():
            monkeypatch.setenv(f"TENURE_{name.upper()}", str(value))

    return change
