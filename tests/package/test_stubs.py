"""A compiled module has a stub where Python sees something of it, and only there."""

from __future__ import annotations

import importlib

from tests.harness.compiled_sources import compiled_modules, has_stub


def public_callables(name: str) -> list[str]:
    return [
        key
        for key, value in vars(importlib.import_module(name)).items()
        if callable(value) and getattr(value, "__module__", None) == name and not key.startswith("_")
    ]


def test_a_module_without_a_stub_has_nothing_for_python():
    without_stub = [name for name in compiled_modules() if not has_stub(name)]
    assert without_stub
    assert {name: found for name in without_stub if (found := public_callables(name))} == {}
