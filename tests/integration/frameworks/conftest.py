import pytest
from tests.integration.frameworks.instances import Processes


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as made:
        yield made
