import importlib.util
from pathlib import Path
from types import ModuleType

import pytest

import tenure

from .building import build_guest


@pytest.fixture(scope="session")
def guest(tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    path = build_guest(tmp_path_factory.mktemp("guest"), Path(tenure.get_include()))
    spec = importlib.util.spec_from_file_location("guest", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
