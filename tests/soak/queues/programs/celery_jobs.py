"""Celery jobs with stored results and late acknowledgement, as recommended for idempotent tasks."""

import journal
from celery import Celery

app = Celery("celery_jobs", broker=journal.URL, backend=journal.URL)
app.conf.update(
    broker_connection_retry_on_startup=True,
    broker_transport_options={"visibility_timeout": 20},
    task_acks_late=True,
    result_expires=600,
)


@app.task
def job(number):
    journal.write("ran", number)


if __name__ == "__main__":
    journal.add(job.delay)
