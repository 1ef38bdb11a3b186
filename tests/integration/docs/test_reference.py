"""The manual's generated tables match the code."""

import dataclasses
import re

import pytest

from tenure._configuration.settings_file import KNOWN_SETTINGS, MemberAddresses
from tenure.config import Config
from tenure.errors import InvalidArgument

from . import reference
from .documents import ROOT


@pytest.mark.parametrize("name", reference.TABLES)
def test_generated_table_is_up_to_date(name: str) -> None:
    assert reference.page(name) == (ROOT / name).read_text(encoding="utf-8"), f"{name} is out of date: make reference"


def test_every_settings_file_key_is_documented() -> None:
    explained = re.findall(r"`(\w+)`", (ROOT / "docs" / "settings.md").read_text(encoding="utf-8"))
    assert KNOWN_SETTINGS | {field.name for field in dataclasses.fields(MemberAddresses)} <= set(explained)


def test_config_rejects_values_outside_the_documented_range() -> None:
    ranges = re.findall(r"^- \*\*`(\w+)`\*\* \([^;]+; ([\d.]+) to ([\d.]+)\):", reference.settings(), re.MULTILINE)
    least = re.findall(r"^- \*\*`(\w+)`\*\* \([^;]+; at least (\d+)\):", reference.settings(), re.MULTILINE)
    assert len(ranges) >= 3
    assert len(least) >= 6
    for name, low, high in ranges:
        for wrong in (float(low) * 0.9, float(high) * 1.1) if "." in low else (int(low) - 1, int(high) + 1):
            with pytest.raises(InvalidArgument, match=name):
                Config(**{name: wrong})
    for name, low in least:
        with pytest.raises(InvalidArgument, match=name):
            Config(**{name: int(low) - 1})


def test_no_table_cell_in_the_manual_has_more_than_forty_words() -> None:
    pages = [ROOT / "README.md", *(ROOT / "docs").glob("*.md")]
    rows = [line for page in pages for line in page.read_text(encoding="utf-8").splitlines() if line.startswith("|")]
    assert [cell for row in rows for cell in row.split(" | ") if len(cell.strip("|").split()) > 40] == []
