"""RQ job and producer."""

import journal


def job(number):
    journal.write("ran", number)


if __name__ == "__main__":
    import rq_jobs  # the worker finds the job by its module
    from redis import Redis
    from rq import Queue

    queue = Queue(connection=Redis.from_url(journal.URL))
    journal.add(lambda number: queue.enqueue(rq_jobs.job, number))
