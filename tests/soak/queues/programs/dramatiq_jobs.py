"""Dramatiq job and producer."""

import dramatiq
import journal
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=journal.URL, heartbeat_timeout=20_000))


@dramatiq.actor
def job(number):
    journal.write("ran", number)


if __name__ == "__main__":
    import dramatiq_jobs

    journal.add(dramatiq_jobs.job.send)
