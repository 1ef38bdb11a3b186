from pathlib import Path

import pytest
from tests.guest.image import build_image, unmet_need
from tests.guest.machine import save_boot


@pytest.fixture(scope="session")
def image(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the guest's kernel, initramfs, saved VM state and console log."""
    if reason := unmet_need():
        pytest.skip(reason)
    folder = tmp_path_factory.mktemp("guest")
    build_image(folder)
    save_boot(folder)
    return folder
