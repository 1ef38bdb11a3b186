"""A compiled module has a stub where Python sees something of it, and only there."""

from __future__ import annotations

import importlib
import inspect

import pytest
from tests.harness.compiled_sources import compiled_modules, has_stub


@pytest.mark.parametrize("name", [name for name in compiled_modules() if not has_stub(name)])
def test_a_module_without_a_stub_has_nothing_for_python(name):
    module = importlib.import_module(name)
    seen = {
        key
        for key, value in vars(module).items()
        if (inspect.isclass(value) or callable(value)) and getattr(value, "__module__", None) == name
    }
    assert {key for key in seen if not key.startswith("_")} == set()
