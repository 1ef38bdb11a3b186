"""The lint that finds import cycles."""

from __future__ import annotations

import pytest
from tests.circles import circles, uses


@pytest.fixture
def house(tmp_path):
    """Writes sources, compiled ones below `cython` and Python ones below `src`, and returns their import cycles."""

    def build(**texts):
        for name, text in texts.items():
            module, _, suffix = name.rpartition("_")
            folder = tmp_path / ("src" if suffix == "py" else "cython") / "tenure"
            folder.mkdir(parents=True, exist_ok=True)
            (folder / f"{module}.{suffix}").write_text(text + "\n")
        return {tuple(sorted(circle)) for circle in circles(uses(tmp_path / "cython", tmp_path / "src"))}

    return build


def test_what_only_points_down_is_no_circle(house):
    assert house(log_pyx="from tenure.disk cimport Disk", disk_pyx="", log_pxd="cimport tenure.disk") == set()


def test_a_circle_may_close_in_a_pxd(house):
    found = house(log_pyx="from tenure.disk cimport Disk", disk_pyx="", disk_pxd="from tenure.log cimport Log")
    assert found == {("tenure.disk", "tenure.log")}


def test_a_circle_may_close_within_a_function_or_for_an_annotation(house):
    found = house(
        a_py="from tenure import b",
        b_py="def later():\n    from tenure.c import C",
        c_py="from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from tenure.a import A",
    )
    assert found == {("tenure.a", "tenure.b", "tenure.c")}


def test_compiled_and_python_modules_form_one(house):
    assert house(a_pyx="import tenure.b", b_py="import tenure.a") == {("tenure.a", "tenure.b")}
