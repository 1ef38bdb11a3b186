"""Writes the sample that `test_recorded_caches.py` reads. Run it with the release's interpreter:

python -P tests/faults/record_caches.py RELEASE

The writer is killed at the end. Its directory has each kind of data twice: in a snapshot, and in the log after it.
"""

import datetime
import json
import multiprocessing
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from unittest import mock

import django
import redis
from django.conf import settings
from django.core.cache import caches

import tenure

CONFIG = tenure.Config(segment_bytes=1 << 17, max_message_bytes=1 << 16)
PARTS = ("snapshot", "log")
FAR_S = 4_000_000_000  # a far-future Unix time
CENTURY_S = 36500 * 86400
BRIEF_S = 20  # a short TTL that still outlasts the recording
CACHED = {"number": 7, "text": "grüße", "nothing": None, "object": {"day": datetime.date(2030, 1, 2)}}
PAGE = bytes(range(250)) * 8
PAGES = 400
LONG_FIELDS = [b"%03d" % number * 100 for number in range(90)]


def run_tenure(*arguments: object) -> None:
    subprocess.run([sys.executable, "-m", "tenure", *map(str, arguments)], check=True)


def django_store(directory: Path) -> tenure.Store:
    """Set up Django with a cache in database 1 and sessions in database 2. Call once per process."""
    backend = {"BACKEND": "tenure.django.cache.TenureCache", "TIMEOUT": None}
    settings.configure(
        INSTALLED_APPS=["tenure.django"],
        TENURE_URL=str(directory),
        TENURE_OPTIONS={"cluster": "site", "redis": "127.0.0.1:0", "config": CONFIG},
        CACHES={"default": backend, "sessions": backend | {"OPTIONS": {"database": 2, "evictable": False}}},
    )
    django.setup()
    from tenure.django import store

    return store


def client_of(store: tenure.Store, database: int = 0) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{store.engine.redis_address}/{database}")


def write_part(store: tenure.Store, part: str) -> None:
    call = client_of(store).execute_command
    for key, fields in ((f"small/{part}", [b"a", b"b", b"c"]), (f"large/{part}", LONG_FIELDS)):
        call("HSET", key, *(word for field in fields for word in (field, field[:3])))
        call("HEXPIREAT", key, FAR_S, "FIELDS", len(fields) // 3, *fields[1::3])
        call("HEXPIRE", key, BRIEF_S, "FIELDS", len(fields) // 3, *fields[2::3])
        call("COPY", key, key, "DB", 5)
    call("CONFIG", "SET", "maxmemory", 800_000)
    pages = client_of(store, 3)
    for number in range(PAGES):
        pages.set(f"{part}/{number}", PAGE, exat=FAR_S)
    call("CONFIG", "SET", "maxmemory", 2_000_000)  # a later build may count bytes differently
    for cache in caches.all():
        cache.set_many({f"{part}/{name}": value for name, value in CACHED.items()})
    store.limit("fixed", 100, per=CENTURY_S, cost=30, exact=True)
    store.limit("sliding", 10, per=CENTURY_S, cost=2, sliding=True)
    store.lock(part, ttl=CENTURY_S / 2).acquire()


def write_and_die(folder: Path) -> None:
    mock.patch("socket.gethostname", return_value="recorder").start()
    store = django_store(folder / "site")
    client_of(store).config_set("evictable-databases", 3, "maxmemory-policy", "volatile-lru")
    write_part(store, "snapshot")
    store.engine.take_snapshot()
    write_part(store, "log")
    run_tenure("backup", folder / "backup", "--url", folder / "site")
    run_tenure("export", f"redis://{store.engine.redis_address}", folder / "export.rdb.gz")
    pages = sorted(key.decode() for key in client_of(store, 3).scan_iter())
    contents = {"written by": tenure.__version__, "pid": os.getpid(), "pages": pages}
    (folder / "CONTENTS.json").write_text(json.dumps(contents))
    os.kill(os.getpid(), signal.SIGKILL)


def record(release: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        writer = multiprocessing.Process(target=write_and_die, args=(Path(folder),))
        writer.start()
        writer.join()
        assert writer.exitcode == -signal.SIGKILL
        with tarfile.open(Path(__file__).with_name("recorded_samples") / f"{release}.tar.gz", "x:gz") as archive:
            archive.add(folder, release)


if __name__ == "__main__":
    record(sys.argv[1])
