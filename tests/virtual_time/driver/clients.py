"""Threads and asyncio tasks that run workloads on a machine."""

import asyncio
import inspect
import itertools
import random
import time

from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.threads import spawn

TIMEOUTS_S = (0.05, 0.5, 2, 2, 10, 10)
client_numbers = itertools.count()


async def result_of(result):
    """Return the result of a call of either the blocking or the asyncio API."""
    return await result if inspect.isawaitable(result) else result


class Client:
    """A thread or a task. Workloads are coroutines for both; in a thread, they block and never suspend."""

    def __init__(self, machine, seed: int, *, is_async: bool) -> None:
        self.machine = machine
        self.cluster = machine.cluster
        self.is_async = is_async
        self.random = random.Random(seed)
        self.name = f"c{machine.number}.{next(client_numbers)}"
        self.blocking_api = machine.api
        self.api = machine.api.aio if is_async else machine.api
        self.memory = {}  # what workloads remember about this client
        self._token_numbers = itertools.count(1)

    def new_token(self) -> bytes:
        """Return a value that no other call uses. It ends with a semicolon, so that joined tokens can be split."""
        return f"{self.name}.{next(self._token_numbers)};".encode()

    async def sleep(self, seconds: float) -> None:
        if self.is_async:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)  # noqa: ASYNC251 - this client is a thread

    def new_call(self, name: str, timeout: float | None = None, *, is_local: bool = True) -> Call:
        return Call(self.machine, name, timeout or self.random.choice(TIMEOUTS_S), is_local)

    async def perform(self, call: Call, function, *arguments, **options) -> Call:
        """Call `function` with the call's timeout. A task sometimes cancels it, as a web server does."""
        with call:
            result = function(*arguments, timeout=call.timeout, **options)
            if inspect.isawaitable(result) and self.random.random() < self.cluster.cancel_chance:
                result = asyncio.ensure_future(result)
                asyncio.get_running_loop().call_later(10 ** self.random.uniform(-4, 0), result.cancel)
            call.value = await result_of(result)
        return call

    async def call(self, method: str, *arguments, **options) -> Call:
        return await self.perform(self.new_call(method), getattr(self.api, method), *arguments, **options)

    async def work(self, workloads) -> None:
        self.machine.client_count += 1
        while self.machine.wants_calls():
            await self.random.choice(workloads).step(self)
            await self.sleep(self.random.expovariate(1 / self.cluster.mean_pause_s()))
        self.machine.client_count -= 1


def start_thread_client(machine, seed: int, workloads) -> None:
    def run(client: Client) -> None:
        try:
            client.work(workloads).send(None)
        except StopIteration:
            return
        raise AssertionError("a workload has suspended in a thread")

    spawn(machine.number, run, Client(machine, seed, is_async=False))


def start_task_clients(machine, seeds: list[int], workloads) -> None:
    """Start one event loop, with a client for each seed."""

    async def run(clients: list[Client]) -> None:
        await asyncio.gather(*(client.work(workloads) for client in clients))

    spawn(machine.number, asyncio.run, run([Client(machine, seed, is_async=True) for seed in seeds]))
