"""Every compiled function and class has a type stub, and is imported through the stubbed module."""

import importlib

from tests.circles import python_imports
from tests.harness.compiled_sources import PACKAGES, compiled_modules, stubbed_modules


def test_every_public_compiled_callable_is_exported_by_a_stubbed_module():
    typed = {id(value) for name in stubbed_modules() for value in vars(importlib.import_module(name)).values()}
    offered = {
        f"{name}.{key}": value
        for name in compiled_modules()
        for key, value in vars(importlib.import_module(name)).items()
        if callable(value) and getattr(value, "__module__", None) == name and not key.startswith("_")
    }
    assert len(offered) > 100
    assert [name for name, value in offered.items() if id(value) not in typed] == []


def test_only_stubbed_modules_import_compiled_modules():
    users = [path for path in PACKAGES.rglob("*.py") if any(".compiled" in name for name in python_imports(path))]
    assert users
    assert [path for path in users if not path.with_suffix(".pyi").exists()] == []
