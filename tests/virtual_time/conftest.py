import pytest
from tests.virtual_time.requirements import unmet_need
from tests.virtual_time.simulation import Simulation


@pytest.fixture(scope="session")
def can_simulate():
    """Skip even in strict mode, since no package that CI could install would help."""
    if reason := unmet_need():
        pytest.skip(reason)


@pytest.fixture(scope="module")
def simulation(can_simulate):
    with Simulation() as simulation:
        yield simulation
