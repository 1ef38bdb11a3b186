"""The fixtures leave a small directory that can still be opened."""

import tenure
from tenure.testing.fixtures import free_unused_space


def test_freeing_unused_space_keeps_the_data(tmp_path):
    value = b"paid" + bytes(300_000)
    with tenure.open(tmp_path) as store:
        store["order"] = value
    free_unused_space(tmp_path)
    assert sum(file.stat().st_blocks for file in tmp_path.rglob("*")) * 512 < 4 << 20
    with tenure.open(tmp_path) as store:
        assert store["order"] == value
