"""The source map in `index.md`, and the files and tests that the internals cite, are up to date."""

import re

import pytest

from .documents import ROOT

SOURCES = (ROOT / "cython/tenure", ROOT / "src/tenure")
SUFFIXES = {".py", ".pyx", ".pxd", ".hpp", ".sql", ".js"}


def rows(page: str) -> list[list[str]]:
    lines = (ROOT / "docs/internals" / page).read_text(encoding="utf-8").splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("|")]


def test_source_map_lists_every_folder() -> None:
    listed = {folder for row in rows("index.md") if row[-1].endswith(" %") for folder in re.findall(r"`(.*?)`", row[2])}
    found = set()
    for root in SOURCES:
        for path in (path for path in root.rglob("*") if path.suffix in SUFFIXES):
            *folders, _ = path.relative_to(root).parts
            found.add("/".join(folders[:2] if "/".join(folders[:2]) in listed else folders[:1]))
    assert found - {""} == listed


@pytest.mark.parametrize("page", ["origin.md", "host-guards.md"])
def test_cited_files_and_tests_exist(page: str) -> None:
    cells = [cell for row in rows(page) for cell in row]
    found = [one for cell in cells for one in re.findall(r"`([\w/]+\.(?:py|pyx|hpp))`((?:[:,] `test_\w+`)*)", cell)]
    assert len(found) > 20
    for name, tests in found:
        [path] = [root / name for root in (*SOURCES, ROOT / "tests") if (root / name).exists()]
        for test in re.findall(r"test_\w+", tests):
            assert f"def {test}(" in path.read_text(encoding="utf-8"), f"{name} has no {test}"


def test_every_lease_rule_links_to_files_that_exist() -> None:
    folder = ROOT / "docs/internals"
    stated = re.findall(r"^(\d+)\. \*\*", (folder / "lease-safety.md").read_text(encoding="utf-8"), re.MULTILINE)
    files = {int(row[0].partition(".")[0]): row[1] for row in rows("lease-safety.md") if re.match(r"\d+\. ", row[0])}
    assert list(files) == list(range(1, max(map(int, stated)) + 1))
    for rule, cell in files.items():
        links = re.findall(r"\[`(.+?)`]\((.+?)\)", cell)
        assert links, f"rule {rule} has no file"
        for name, target in links:
            assert target.endswith(f"/tenure/{name}")
            assert (folder / target).is_file(), f"rule {rule}: {target} does not exist"
