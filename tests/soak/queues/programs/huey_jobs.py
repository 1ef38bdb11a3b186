"""Huey job and producer."""

import journal
from huey import RedisHuey

huey = RedisHuey("jobs", url=journal.URL, results=False)


@huey.task()
def job(number):
    journal.write("ran", number)


if __name__ == "__main__":
    import huey_jobs

    journal.add(huey_jobs.job)
