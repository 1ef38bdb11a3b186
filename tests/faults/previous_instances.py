"""Instances of a PostgreSQL store that run the previous release."""

from tests.faults.previous import previous_commit, previous_packages
from tests.harness.waiting import HANG_S
from tests.integration.sharing.workers import Worker


def former_instance(site):
    packages = previous_packages(previous_commit())
    worker = site.stack.enter_context(Worker(site.url(), ["env", f"PYTHONPATH={packages}"]))
    site.stack.callback(worker.kill)
    assert worker.do("tenure.__file__").startswith(str(packages))
    config = f"tenure.Config(call_timeout_s={HANG_S})"
    worker.do(f"store = tenure.open(directory, config={config}, read_mostly=['flags/'], failover_pause_s=1)")
    return worker
