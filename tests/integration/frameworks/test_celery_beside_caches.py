"""Celery's broker and result backend share one database with Django's cache and `cached`, and the store is full."""

import dataclasses
import os
import subprocess
import sys
from unittest import mock

import pytest
import redis
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure

pytest.importorskip("django")
pytest.importorskip("celery")

import celery

from tenure.django._stores import opened
from tenure.django.cache import TenureCache

LIMIT_BYTES = 4_000_000
PAGE_BYTES = 50_000
TASKS = 60
WORKER = """
import os
from celery import Celery

app = Celery(broker=os.environ["URL"], backend=os.environ["URL"])

@app.task(name="double")
def double(number):
    return 2 * number
"""


@pytest.mark.long
def test_celery_loses_no_task_or_result_while_caches_are_evicted(tmp_path):
    (tmp_path / "tasks.py").write_text(WORKER)
    config = dataclasses.replace(STABLE, max_memory_bytes=LIMIT_BYTES)
    with (
        tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=config) as store,
        mock.patch.dict(opened, store=store),
        redis.Redis.from_url(url := f"redis://{store.engine.redis_address}/1") as client,
        celery.Celery(broker=url, backend=url, set_as_current=False) as app,
    ):
        cache, pages = TenureCache("store", {}), iter(range(1_000_000))
        render = store.cached(ttl=3600, name="render", database=1, timeout=HANG_S)(lambda _: "x" * PAGE_BYTES)

        def cache_pages(count):
            for _, number in zip(range(count), pages, strict=False):
                cache.set(f"page{number}", bytes(PAGE_BYTES))
                render(number)

        def send(number):
            cache_pages(2)
            return app.send_task("double", (number,)).id

        ids = [send(number) for number in range(TASKS)]
        cache_pages(LIMIT_BYTES // PAGE_BYTES)  # the queue is now the least recently used key
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "--pool=solo", "--without-mingle"]
        with subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"URL": url}) as worker:
            try:
                ids += map(send, range(TASKS, 2 * TASKS))
                wait_until(lambda: len(client.keys("celery-task-meta-*")) == len(ids), "all tasks have results")
            finally:
                worker.kill()
        cache_pages(LIMIT_BYTES // PAGE_BYTES)  # and now the results are
        assert [app.backend.get_task_meta(id)["result"] for id in ids] == [2 * number for number in range(len(ids))]
        assert client.info("stats")["evicted_keys"] > 4 * LIMIT_BYTES // PAGE_BYTES
        assert client.keys(":1:page*")
        assert client.keys("tenure:cached:render:*")
