"""A folder's files compile into one extension module, so their top-level names must not clash."""

import pytest
from tests.harness.compiled_sources import SOURCES, module_name, parts_of
from tests.harness.folder_names import clashes, needs_among

FOLDERS = sorted(SOURCES.rglob("compiled.pyx"))


def test_top_level_names_do_not_clash_within_a_folder():
    assert len(FOLDERS) > 30
    assert [clash for source in FOLDERS for clash in clashes(source)] == []


def test_each_file_is_included_after_its_dependencies():
    """Top-level statements run in include order at import time."""
    late = []
    for source in FOLDERS:
        parts = parts_of(source)
        for path, needed in needs_among(parts).items():
            wanted = {other.with_suffix(path.suffix) for other in needed}
            behind = wanted.intersection(parts[parts.index(path) :])
            late += [f"{module_name(source)} includes {path.name} before {other.name}" for other in behind]
    assert late == []


@pytest.fixture
def folder(tmp_path):
    """Writes a folder with the files `one.pyx` and `other.pyx`, and returns its clashes."""

    def build(one, other, **more):
        package = tmp_path / "tenure"
        package.mkdir()
        files = {"compiled.pyx": 'include "one.pyx"\ninclude "other.pyx"', "one.pyx": one, "other.pyx": other}
        for name, text in (files | {f"{name}.pxd": text for name, text in more.items()}).items():
            (package / name).write_text(f"{text}\n")
        return clashes(package / "compiled.pyx", tmp_path)

    return build


DEFINITIONS = {
    "struct": "cdef struct twice:\n    int size",
    "packed struct": "cdef packed struct twice:\n    int size",
    "typedef": "ctypedef unsigned int twice",
    "function type": "ctypedef void (*twice)(int code) noexcept nogil",
    "enum": "cdef enum twice:\n    FIRST",
    "enumerator": "cdef enum:\n    once = 1 << 3, twice",
    "variable": "cdef const char* first, twice[4]",
    "cdef function": "cdef inline bint twice(\n        int a, int b) noexcept nogil:\n    return a < b",
    "cdef class": "@cython.final\ncdef class twice(Base):\n    pass",
    "def function": "def twice(data):\n    return data",
    "coroutine": "async def twice():\n    pass",
    "Python class": "class twice(Exception):\n    pass",
    "constant": "twice = 2",
    "annotated constant": "twice: int = 2",
    "one of several constants": "once, twice = 1, 2",
    "chained constant": "once = twice = 2",
    "loop variable": "for twice in range(3):\n    pass",
    "conditional constant": "if True:\n    twice = 2",
    "extern function": 'cdef extern from "<math.h>" nogil:\n    double twice "sqrt"(double x) noexcept',
    "extern struct": 'cdef extern from "<time.h>":\n    struct twice:\n        int seconds',
    "cimport": "from libc.stdio cimport printf, snprintf as twice",
    "import": "import os.path as twice",
}


@pytest.mark.parametrize("definition", DEFINITIONS.values(), ids=DEFINITIONS)
def test_duplicate_definition_is_reported_with_both_files(folder, definition):
    found = folder(definition, "def twice():\n    pass")
    assert found == ["`twice` means different things in tenure/one.pyx and tenure/other.pyx"]


def test_same_name_cimported_from_two_modules_is_a_clash(folder):
    found = folder("from posix.unistd cimport close", "from tenure.posix cimport close", posix="cdef int close(int fd)")
    assert found == ["`close` means different things in tenure/one.pyx and tenure/other.pyx"]


@pytest.mark.parametrize("definition", ["from libc.stdlib cimport abs", "cdef int abs(int x):\n    return x"])
def test_a_shadowed_builtin_is_refused(folder, definition):
    assert folder(definition, "") == ["`abs` means different things in tenure/one.pyx and Python's builtins"]


def test_star_import_is_rejected(folder):
    assert folder("from libc.math cimport *", "") == ["`import *` hides the names of tenure/one.pyx"]


def test_cimporting_one_definition_by_different_paths_is_not_a_clash(folder):
    one, other = "from tenure.types cimport Entry", "from tenure.state cimport Entry"
    assert folder(one, other, types="cdef struct Entry:\n    int term", state=one) == []


def test_locals_fields_comments_and_strings_bind_no_top_level_name(folder):
    one = '"""twice = 1"""\n# twice = 2\ncdef struct Pair:\n    int twice\n\ndef once(twice):\n    twice = 3'
    assert folder(one, "twice = 4") == []
