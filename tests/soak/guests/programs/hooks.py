"""gunicorn hooks that record when each worker starts and exits."""

import faulthandler
import sys


def post_worker_init(worker):
    sys.modules["service"].begin()


def worker_exit(server, worker):
    if service := sys.modules.get("service"):
        service.note(event="end")
        faulthandler.dump_traceback_later(service.HUNG_S)
