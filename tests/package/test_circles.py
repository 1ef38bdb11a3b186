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


def joined(*names):
    return "\n".join(f'include "{name}.pyx"' for name in names)


def test_files_of_one_module_form_a_circle_by_the_names_that_they_use(house):
    found = house(
        compiled_pyx=joined("disk", "log"),
        disk_pyx="cdef void disk_sync() noexcept nogil:\n    log_flush()",
        log_pyx="cdef void log_flush() noexcept nogil:\n    disk_sync()",
    )
    assert found == {("tenure.compiled:disk", "tenure.compiled:log")}


def test_a_local_name_or_a_field_needs_no_other_file(house):
    disk = "cdef struct Disk:\n    int flush\n\n"
    disk += "cdef int size(Disk* d, int log):\n    cdef int end = d.flush\n    return log + end"
    log = "cdef int flush, end\n\ncdef int log(Disk* d):\n    return size(d, 0)"
    assert house(compiled_pyx=joined("disk", "log"), disk_pyx=disk, log_pyx=log) == set()


def test_a_circle_of_modules_may_pass_through_different_files(house):
    found = house(
        compiled_pyx=joined("disk", "log"),
        disk_pyx="from tenure.errors import Full",
        log_pyx="",
        errors_py="from tenure.compiled import Log",
    )
    assert found == {("tenure.compiled", "tenure.compiled:disk", "tenure.errors")}
