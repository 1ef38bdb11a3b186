"""The search "commits". A bank runs over three groups, and one fault strikes at one step of a commit.

Consecutive seeds go through every moment with every fault. A run is much shorter than one of the search "random".
"""

import itertools
import time

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.faults import commits
from tests.virtual_time.driver.findings import counts
from tests.virtual_time.driver.random_run import RandomRun
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.workloads import cross_group
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS
from tests.virtual_time.driver.world import wait_until

MOMENTS = [f"{side} {step}" for step in commits.STEP_NAMES for side in ("before", "after")]
PLANS = list(itertools.product(dict.fromkeys(commits.STRIKES), MOMENTS))
OTHER_WORKLOADS = (cross_group.Branches, cross_group.Twins, cross_group.Duties)


class CommitRun(RandomRun):
    """Uses the deployment "served", unless `--only` names "groups"."""

    calm_s = 2

    def __init__(self, request: Request) -> None:
        super().__init__(request, request.narrow(("served", "groups"))[0], voter_count=3)
        self.is_gentle, self.longest_fault_s, self.busy_pause_s = False, 3, 0.1

    def _choose_workloads(self) -> None:
        self.workloads = [cross_group.Transfers(self), self.random.choice(self.request.narrow(OTHER_WORKLOADS))(self)]

    def _choose_faults(self) -> None:
        self.faults = []

    def mean_pause_s(self) -> float:
        """Clients rest while a fault lasts, and until the group has recovered."""
        return 0.5 if self.active_faults or self.is_healed else self.busy_pause_s / 2

    def _disturb(self) -> None:
        strike, moment = PLANS[self.request.seed % len(PLANS)]
        choices = self.choices_for("commit")
        wait_until(lambda: counts["transfers over groups"], 20)
        if moment.endswith("RESOLVE"):  # only a commit whose client has stopped needs this step
            stop = f"{choices.choice(['before', 'after'])} DECIDE"
            threads.in_background(commits.strike_at, self, stop, commits.kill_at_once, choices, True)
        commits.strike_at(self, moment, strike, choices)
        time.sleep(0.5)


def run(request: Request) -> None:
    request.check_names([*WITH_SEVERAL_GROUPS, *OTHER_WORKLOADS])
    CommitRun(request).run()
