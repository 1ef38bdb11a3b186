"""The files of a folder are one extension module, so a top-level name must have one meaning among them."""

from __future__ import annotations

import pytest
from tests.harness.compiled_sources import SOURCES, module_name, parts_of
from tests.harness.folder_names import clashes, needs_among

FOLDERS = sorted(SOURCES.rglob("compiled.pyx"))


def test_a_top_level_name_has_one_meaning_in_a_folder():
    assert len(FOLDERS) > 30
    assert [clash for source in FOLDERS for clash in clashes(source)] == []


def test_each_file_is_included_after_those_that_it_needs():
    """A file's top-level statements run in that order, at import."""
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
def test_every_kind_of_duplicate_is_refused_with_both_files(folder, definition):
    found = folder(definition, "def twice():\n    pass")
    assert found == ["`twice` means different things in tenure/one.pyx and tenure/other.pyx"]


def test_one_name_from_two_modules_is_refused(folder):
    found = folder("from posix.unistd cimport close", "from tenure.posix cimport close", posix="cdef int close(int fd)")
    assert found == ["`close` means different things in tenure/one.pyx and tenure/other.pyx"]


@pytest.mark.parametrize("definition", ["from libc.stdlib cimport abs", "cdef int abs(int x):\n    return x"])
def test_a_shadowed_builtin_is_refused(folder, definition):
    assert folder(definition, "") == ["`abs` means different things in tenure/one.pyx and Python's builtins"]


def test_a_star_is_refused(folder):
    assert folder("from libc.math cimport *", "") == ["`import *` hides the names of tenure/one.pyx"]


def test_one_thing_may_be_cimported_by_several_files_and_by_several_ways(folder):
    one, other = "from tenure.types cimport Entry", "from tenure.state cimport Entry"
    assert folder(one, other, types="cdef struct Entry:\n    int term", state=one) == []


def test_locals_fields_comments_and_strings_bind_no_top_level_name(folder):
    one = '"""twice = 1"""\n# twice = 2\ncdef struct Pair:\n    int twice\n\ndef once(twice):\n    twice = 3'
    assert folder(one, "twice = 4") == []
