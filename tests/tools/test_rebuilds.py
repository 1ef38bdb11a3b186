"""`setup.py` rebuilds a module exactly when one of its inputs has changed."""

import pytest
from tests.tools.small_project import Project

pytestmark = pytest.mark.uninstrumented


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_edit_during_a_build_is_picked_up_by_the_next_build(project):
    project.build(CXX=project.compiler(f'*compiled.cpp*) echo "first = 2" > {project.folder}/first.pyx'))
    assert project.numbers() == ["1", "1"]
    project.build()
    assert project.numbers() == ["2", "1"]


def test_changing_a_header_or_directive_triggers_a_rebuild(project):
    assert "compiling tenure._core.compiled" in project.build()
    assert "compiling" not in project.build()
    (project.folder / "second.hpp").write_text("#define SECOND 2\n")
    project.build()
    assert project.numbers() == ["1", "2"]
    setup = project.root / "setup.py"
    setup.write_text(setup.read_text().replace('"cdivision": True', '"cdivision": False'))
    assert "translating 1 modules" in project.build()


def test_cython_error_is_reported_and_the_build_succeeds_once_fixed(project):
    (project.folder / "first.pyx").write_text("first = unknown\n")
    for _ in range(2):
        printed = project.build()
        assert "first.pyx:1:8: undeclared name not builtin: unknown" in printed
        assert printed.splitlines()[-1].startswith("error: Cython has failed")
    (project.folder / "first.pyx").write_text("first = 3\n")
    project.build()
    assert project.numbers() == ["3", "1"]
