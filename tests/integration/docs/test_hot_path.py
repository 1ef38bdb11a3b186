"""The page of the hot path shows the code as it is."""

from __future__ import annotations

import re

from .documents import ROOT, parsed

PAGE = "docs/internals/hot-path.md"
SOURCES = ROOT / "cython" / "tenure"
TEXT = (ROOT / PAGE).read_text(encoding="utf-8")


def test_each_excerpt_is_in_the_file_that_the_page_names_for_it():
    files = re.findall(r"From `(\S+)`:\n\n```", TEXT)
    assert len(files) == 4
    for name, block in zip(files, parsed(PAGE), strict=True):
        assert block.text in (SOURCES / name).read_text(encoding="utf-8"), f"line {block.line} differs from {name}"


def test_the_files_that_it_names_exist():
    named = [SOURCES / name for name in re.findall(r"`(_\w+/[\w/.]+)`", TEXT)]
    named += [ROOT / name for name in re.findall(r"benchmarks/\w+\.py", TEXT)]
    assert [path for path in named if not path.exists()] == []
