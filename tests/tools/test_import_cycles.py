"""The lint that finds import cycles."""

import pytest
from tests.circles import circles, uses


@pytest.fixture
def house(tmp_path):
    """A function that writes Cython and Python sources, and returns their import cycles."""

    def build(**texts):
        for name, text in texts.items():
            module, _, suffix = name.rpartition("_")
            folder = tmp_path / ("src" if suffix == "py" else "cython") / "tenure"
            folder.mkdir(parents=True, exist_ok=True)
            (folder / f"{module}.{suffix}").write_text(text + "\n")
        return {tuple(sorted(circle)) for circle in circles(uses(tmp_path / "cython", tmp_path / "src"))}

    return build


def test_acyclic_imports_are_not_reported(house):
    assert house(log_pyx="from tenure.disk cimport Disk", disk_pyx="", log_pxd="cimport tenure.disk") == set()


def test_detects_cycle_through_a_pxd(house):
    found = house(log_pyx="from tenure.disk cimport Disk", disk_pyx="", disk_pxd="from tenure.log cimport Log")
    assert found == {("tenure.disk", "tenure.log")}


def test_detects_cycle_through_local_and_type_checking_imports(house):
    found = house(
        a_py="from tenure import b",
        b_py="def later():\n    from tenure.c import C",
        c_py="from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from tenure.a import A",
    )
    assert found == {("tenure.a", "tenure.b", "tenure.c")}


@pytest.mark.parametrize(
    "call", ['import_module("tenure.a")', 'importlib.import_module(name="tenure.a").A', '__import__("tenure.a")']
)
def test_detects_cycle_through_a_call_that_imports(house, call):
    found = house(a_py="import tenure.b", b_py=f"def later(name):\n    import_module(name)\n    return {call}")
    assert found == {("tenure.a", "tenure.b")}


def test_detects_cycle_between_compiled_and_python_modules(house):
    assert house(a_pyx="import tenure.b", b_py="import tenure.a") == {("tenure.a", "tenure.b")}


def joined(*names):
    return "\n".join(f'include "{name}.pyx"' for name in names)


def test_detects_cycle_between_included_files_of_one_module(house):
    found = house(
        compiled_pyx=joined("disk", "log"),
        disk_pyx="cdef void disk_sync() noexcept nogil:\n    log_flush()",
        log_pyx="cdef void log_flush() noexcept nogil:\n    disk_sync()",
    )
    assert found == {("tenure.compiled:disk", "tenure.compiled:log")}


def test_local_names_and_struct_fields_are_not_dependencies(house):
    disk = "cdef struct Disk:\n    int flush\n\n"
    disk += "cdef int size(Disk* d, int log):\n    cdef int end = d.flush\n    return log + end"
    log = "cdef int flush, end\n\ncdef int log(Disk* d):\n    return size(d, 0)"
    assert house(compiled_pyx=joined("disk", "log"), disk_pyx=disk, log_pyx=log) == set()


def test_detects_module_cycle_through_an_included_file(house):
    found = house(
        compiled_pyx=joined("disk", "log"),
        disk_pyx="from tenure.errors import Full",
        log_pyx="",
        errors_py="from tenure.compiled import Log",
    )
    assert found == {("tenure.compiled", "tenure.compiled:disk", "tenure.errors")}
