"""Dedicates a process to running schedules, for `tenure run-schedules` and the matching Django command."""

import math
import signal
lazy from collections.abc import Callable, Collection

from tenure._process.waiting import Flag
from tenure._services.registry import Services, for_all_services, in_use
from tenure._services.schedules import participation
from tenure.errors import Closed, InvalidArgument

NAME_HELP = "Run only this schedule, even if it is declared with take_part=False. May be repeated."
SIGNALS = (signal.SIGTERM, signal.SIGINT)
CHECK_INTERVAL_S = 1.0  # how often to check that a store is still open


def run_schedules(declare: Callable[[], object], names: Collection[str], echo: Callable[[str], object]) -> None:
    """Run schedules until SIGTERM or SIGINT, then wait for runs in progress. Must be called from the main thread.

    Args:
        declare: imports the modules that declare the schedules.
        names: the schedules to run; if empty, all except those declared with `take_part=False`.
        echo: prints a line for the operator.

    Raises:
        InvalidArgument: a name is unknown, or there is nothing to run.
        Closed: the program has closed its stores.
    """
    participation.holds.add(__name__)
    declare()
    chosen = select_schedules(names)
    stopping = Flag()

    def stop(*_: object) -> None:
        stopping.set()
        for number in SIGNALS:
            signal.signal(number, signal.SIG_DFL)

    for number in SIGNALS:
        signal.signal(number, stop)
    participation.dedicate_process()
    for_all_services(Services.resume)
    echo(f"Running the schedules {format_names(chosen)}. Stop with Ctrl-C or SIGTERM.")
    while not stopping.wait(CHECK_INTERVAL_S):
        if not in_use:
            raise Closed("cannot run schedules because the application has closed its store")
    echo("Waiting for the runs in progress. A second signal stops them immediately.")
    for_all_services(Services.stop_schedules)  # stop all stores' schedules before waiting, which can take a long time
    for_all_services(lambda services: services.finish_runs(math.inf))


def select_schedules(names: Collection[str]) -> set[str]:
    """Start the schedules in `names` and stop all others; if `names` is empty, change nothing.

    Returns the names of the schedules that will run.
    """
    declared = [pair for services in in_use.copy() for pair in dict(services.declared).items()]
    known = {name for name, _ in declared}
    if not known:
        raise InvalidArgument("no schedule is declared: the imported modules must call `store.every`")
    if unknown := set(names) - known:
        raise InvalidArgument(
            f"no schedule is named {format_names(unknown)}: the available schedules are {format_names(known)}"
        )
    for name, schedule in declared if names else ():
        (schedule.start if name in names else schedule.stop)()
    if not (chosen := {name for services in in_use.copy() for name in services.started_schedules()}):
        raise InvalidArgument(f"all schedules have take_part=False: use --name to select from {format_names(known)}")
    return chosen


def format_names(names: Collection[str]) -> str:
    return ", ".join(map(repr, sorted(names)))
