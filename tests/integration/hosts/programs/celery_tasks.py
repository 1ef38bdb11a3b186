"""The application as a Celery task."""

import application
from celery import Celery

app = Celery()
app.task(application.job, name="job")
