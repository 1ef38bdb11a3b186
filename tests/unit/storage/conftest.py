"""Fixtures for a write-ahead log in a temporary directory."""

import pytest

from tenure._dev import file_faults
from tenure._storage.wal import WriteAheadLog

CLUSTER = bytes(range(16))
HOST = 7
SMALL = 16384


@pytest.fixture(autouse=True)
def _no_faults_left():
    yield
    file_faults.clear()


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "host"


@pytest.fixture
def open_log(folder):
    opened = []

    def opener(path=folder, *, cluster=CLUSTER, host=HOST, segment_bytes=SMALL, sync=True, marked=False):
        log = WriteAheadLog(path, cluster, host, segment_bytes=segment_bytes, sync=sync, marked=marked)
        opened.append(log)
        return log

    yield opener
    for log in opened:
        log.close()
