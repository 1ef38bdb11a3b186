"""The application as a task of Celery."""

import application
from celery import Celery

app = Celery()
app.task(application.job, name="job")
