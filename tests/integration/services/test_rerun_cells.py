"""Top-level code that is run again replaces its schedules in a shared store, and no others."""

import pytest

import tenure

DECLARE = "jobs.append(stores.pop().every('@yearly', name='report')(lambda: None))\n"


@pytest.mark.parametrize(
    ("cells", "directories", "expected"),
    [([DECLARE, DECLARE], "aa", [[], ["report"]]), ([DECLARE, DECLARE], "ab", None), ([DECLARE * 2], "aa", None)],
)
def test_only_a_rerun_replaces_a_schedule(tmp_path, cells, directories, expected):
    first, second = (tenure.open(tmp_path / name, shared=True) for name in directories)
    with first, second:
        variables = {"stores": [first, second], "jobs": []}
        for cell in cells:
            exec(compile(cell, "<cell>", "exec"), variables)
        assert [job._scheduler().started() for job in variables["jobs"]] == (expected or [["report"]] * 2)
