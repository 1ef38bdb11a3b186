"""Under a lease, `get` is one compiled call on every way that has a replica."""

from __future__ import annotations

import sys

import pytest
from tests.harness.waiting import wait_until
from tests.integration.store.ways import WAYS


def python_calls_of_get(store):
    calls = []
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    try:
        value = store.get("key")
    finally:
        sys.setprofile(None)
    assert value == b"value"
    return calls


@pytest.mark.parametrize("way", ["member", "attached"])
def test_get_passes_no_python_frame(way, tmp_path):
    with WAYS[way].open(tmp_path / "data") as store:
        store["key"] = b"value"
        wait_until(lambda: python_calls_of_get(store) == [])  # the first read maps the store, and a lease may lapse
