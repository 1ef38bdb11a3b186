"""taskiq job and producer, on a Redis stream that retains unacknowledged jobs."""

import asyncio

import journal
from taskiq_redis import RedisStreamBroker

broker = RedisStreamBroker(url=journal.URL, idle_timeout=20_000)


@broker.task(task_name="job")
async def job(number: int) -> None:
    journal.write("ran", number)


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        runner.run(broker.startup())
        journal.add(lambda number: runner.run(job.kiq(number)))
