"""A process of `test_awaited_reads.py`: many tasks read a shared store while one writes, until stdin is closed.

Arguments: the directory, the member's id, the `reads` setting, the history file, and the members' ports.
"""

import asyncio
import itertools
import os
import random
import sys
import time
from dataclasses import replace

from tests.harness.timing import FAILOVER

import tenure
from tenure.errors import TenureError
from tenure.sim.history import Operation, dump_operation

KEYS = ("a", "b")
READERS = 12


async def read_in_some_way(aio, key):
    timeout = random.choice([None, None, 0.3, 5])
    match random.randrange(4):
        case 0:
            return (await aio.get_many([key], timeout=timeout))[0]
        case 1:
            return (await aio.snapshot(timeout=timeout)).get(key)
        case _:
            return await aio.get(key, timeout=timeout)


async def run(store, history):
    def record(client, *fields):
        os.write(history, dump_operation(Operation(f"{os.getpid()}-{client}", *fields)).rstrip().encode() + b"\n")

    async def read(client):
        key, began = random.choice(KEYS), time.monotonic_ns()
        value = await read_in_some_way(store.aio, key)
        record(client, "get", key, None, value and value.decode(), began, time.monotonic_ns())

    async def read_in_bursts():
        while True:
            tasks = [asyncio.create_task(read(client)) for client in range(READERS)]
            for _ in range(random.randrange(4)):
                await asyncio.sleep(0)
            random.choice(tasks[:3]).cancel()
            for outcome in await asyncio.gather(*tasks, return_exceptions=True):
                if not isinstance(outcome, TenureError | asyncio.CancelledError | None):
                    raise outcome
            await asyncio.sleep(random.uniform(0, 0.03))

    async def write():
        for number in itertools.count():
            key, value, began = random.choice(KEYS), f"{os.getpid()}-{number}", time.monotonic_ns()
            record("writer", "set", key, value, None, began, None, "unknown")  # in case this process is killed
            try:
                await store.aio.set(key, value.encode(), timeout=2)
                record("writer", "set", key, value, None, began, time.monotonic_ns())
            except TenureError:
                pass
            await asyncio.sleep(random.uniform(0, 0.03))

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work()) for work in (read_in_bursts, read_in_bursts, write)]
        await asyncio.to_thread(sys.stdin.read)
        for task in tasks:
            task.cancel()


def main(directory, member_id, reads, path, *ports):
    members = {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
    sharing = {"shared": True, "keeper": False} if member_id != "3" else {}
    config = replace(FAILOVER, reads=reads)
    store = tenure.open(directory, cluster="c", member_id=int(member_id), members=members, config=config, **sharing)
    print("open", flush=True)
    try:
        asyncio.run(run(store, os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)))
    finally:
        store.close(graceful=False)


if __name__ == "__main__":
    main(*sys.argv[1:])
