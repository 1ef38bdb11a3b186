"""A workload for the turns that transactions take after conflicts."""

import time

from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.threads import spawn
from tests.virtual_time.driver.workloads.redis import Pipelines
from tests.virtual_time.driver.workloads.workload import Workload, check_effects, split_tokens

from tenure import errors


class Turns(Workload):
    """Once the faults have stopped, a `run` ends even if another thread writes to its keys during every attempt."""

    KEYS = tuple(b"{turns}/%d" % number for number in range(3))
    RUN_TIMEOUT_S = 45  # outlasts the group's recovery, and the rest of a caller whose longest turn it has spoiled

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.writes = {}
        self.slow_run = None  # with several at once, the queue alone could take longer than the timeout

    async def step(self, client) -> None:
        if client.is_async or (self.slow_run is not None and self.slow_run in self.slow_run.machine.calls):
            await self.append(
                client, client.new_call("run", client.random.choice([0.05, 0.5, 10])), lambda transaction, keys: None
            )
            await client.sleep(0.2)
        else:
            await self.run_against_rival(client)

    async def append(self, client, call: Call, meanwhile) -> None:
        """Read two keys, so that turns overlap, and append to one."""
        token, keys = client.new_token(), client.random.sample(self.KEYS, 2)

        def append_token(transaction) -> None:
            call.attempts += 1
            transaction[keys[0]] = transaction.get(keys[0], b"") + token
            transaction.get(keys[1])
            meanwhile(transaction, keys)

        self.writes[token] = call
        await client.perform(call, client.api.run, append_token)

    async def run_against_rival(self, client) -> None:
        attempt_s, is_healed = client.random.choice([0.05, 0.4, 1.0]), self.cluster.is_healed
        holds_back_pipelines = any(isinstance(workload, Pipelines) for workload in self.cluster.workloads)

        def write(key: bytes, token: bytes) -> None:
            call = self.writes[token] = client.new_call("append", 10)
            with call:
                client.api.append(key, token, timeout=call.timeout)

        def let_rival_write(transaction, keys) -> None:
            if holds_back_pipelines:
                list(transaction.keys("pipeline/"))
            spawn(client.machine.number, write, client.random.choice(keys), client.new_token())
            time.sleep(attempt_s)

        call = self.slow_run = client.new_call("run", self.RUN_TIMEOUT_S if is_healed else 5)
        await self.append(client, call, let_rival_write)
        counts["transactions that won after a conflict"] += call.ok and call.attempts > 1
        if is_healed and isinstance(call.error, errors.Timeout | errors.OutcomeUnknown) and call.elapsed_s() > 40:
            violation("a transaction starves", f"{call.attempts} attempts of {attempt_s} s: {call.error!r}")

    def check(self, api) -> None:
        stored = b"".join(value or b"" for value in api.get_many(list(self.KEYS)))
        check_effects("turns", self.writes, split_tokens(stored))
