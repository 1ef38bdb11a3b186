from __future__ import annotations

import importlib.util
from types import ModuleType

import pytest

from .building import build_guest, interface_folder


@pytest.fixture(scope="session")
def guest(tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    path = build_guest(tmp_path_factory.mktemp("guest"), interface_folder())
    spec = importlib.util.spec_from_file_location("guest", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
