"""Imports everything, and then runs each requested case in a forked process."""

import gc
import json
import os
import random
import sys

from tests.virtual_time.driver import findings, interpreter, world
from tests.virtual_time.driver.request import Request


def report_result() -> None:
    state = world.state
    result = {
        "violations": [[check, subject, details] for (check, subject), details in findings.violations.items()],
        "counts": +findings.counts,
        "hashes": f"{state.schedule_hash:016x}-{state.data_hash:016x}",
        "simulated_s": (state.now - world.skipped_ns) / world.SECOND,
        "steps": state.counted_steps,
    }
    findings.write_to_trace(f"RESULT {json.dumps(result)}\n")


def main() -> None:
    interpreter.separate_nodes()  # before the searches import the rest of tenure
    from tests.virtual_time.driver import commit_run, connection_runs, deployments, mirror_run, random_run
    from tests.virtual_time.driver.bystanders import scenarios
    from tests.virtual_time.driver.replacements import episodes
    from tests.virtual_time.driver.steps import procedures

    searches = {
        "random": random_run.run,
        "replacements": episodes.run,
        "commits": commit_run.run,
        "bystanders": scenarios.run,
        "mirrors": mirror_run.run,
        "leases": connection_runs.run_leases,
        "pins": connection_runs.run_pins,
        "steps": procedures.run,
        "deployments": deployments.run,
    }
    interpreter.import_lazy_modules()
    gc.collect()
    gc.freeze()

    request = Request(**json.loads(world.with_gil.sim_fork_for_each_request()))
    if request.search == "list":
        print(*procedures.list_series(), file=sys.stderr, flush=True)
        os._exit(0)
    random.seed(request.seed)
    os.mkdir("/dev/shm/machines")  # noqa: PTH102 - if a node made this shared folder, its power cut could undo that
    if request.plant:
        from tests.virtual_time.driver import planted

        planted.plant(request.plant)
    findings.record_logs_and_exceptions()
    try:
        searches[request.search](request)
    except findings.Abandoned:
        pass
    except Exception as error:  # noqa: BLE001 - it is reported
        findings.unexpected(error)
    report_result()
    os._exit(0)


main()
