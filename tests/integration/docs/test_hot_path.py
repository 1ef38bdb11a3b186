"""The excerpts in `hot-path.md` match the source."""

import re

from .documents import ROOT, parsed

PAGE = "docs/internals/hot-path.md"
SOURCES = ROOT / "cython" / "tenure"
TEXT = (ROOT / PAGE).read_text(encoding="utf-8")


def test_each_excerpt_matches_its_source_file():
    files = re.findall(r"From `(\S+)`:\n\n```", TEXT)
    assert len(files) == 4
    for name, block in zip(files, parsed(PAGE), strict=True):
        assert block.text in (SOURCES / name).read_text(encoding="utf-8"), f"line {block.line} differs from {name}"


def test_files_mentioned_on_the_page_exist():
    named = [SOURCES / name for name in re.findall(r"`(_\w+/[\w/.]+)`", TEXT)]
    named += [ROOT / name for name in re.findall(r"benchmarks/\w+\.py", TEXT)]
    assert [path for path in named if not path.exists()] == []
