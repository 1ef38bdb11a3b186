"""Which keys an import copies, which it refuses, and which it leaves out with a note."""

from types import SimpleNamespace

import pytest

from tenure.migration.report import Report
from tenure.migration.skipped_keys import LeftOut
from tenure.migration.values import key_label

ENTRY, RESULT = b"shop:1:cart", b"tenure:cached:price"
WHOLE_CACHE, SKIPPED = 2, 5  # databases


def notes_of(left_out):
    notes = []
    left_out.announce(SimpleNamespace(note=notes.append))
    return notes


@pytest.mark.parametrize(
    ("database", "key", "gains_groups", "is_misplaced", "refusal", "note"),
    [
        (0, b"key", False, False, None, None),
        (0, b"key", True, False, None, None),
        (1, b"key", False, False, None, None),
        (
            1,
            b"key",
            True,
            False,
            "--cache-database 1; to skip the database, add --skip-database 1",
            None,
        ),
        (1, ENTRY, True, False, None, "database 1 is copied for Django's cache"),
        (1, b":-2:cart", True, False, None, "database 1 is copied for Django's cache"),
        (WHOLE_CACHE, b"key", True, False, None, "database 2 is copied for Django's cache"),
        (WHOLE_CACHE, b"key", True, True, "not in the first group", None),
        (1, ENTRY, False, True, "not in the first group", None),
        (0, b"key", False, True, "does not own its slot", None),
        (0, RESULT, False, False, None, "left out: the results of `cached`"),
        (1, RESULT, True, True, None, "left out: the results of `cached`"),
        (SKIPPED, b"key", True, True, None, "left out: database 5, as requested"),
        (SKIPPED, RESULT, False, False, None, "left out: database 5, as requested"),
    ],
)
def test_key_is_copied_refused_or_left_out(database, key, gains_groups, is_misplaced, refusal, note):
    left_out = LeftOut(report := Report(), [SKIPPED], gains_groups, [WHOLE_CACHE])
    is_copied = left_out.admits(database, key, **({"is_misplaced": True} if is_misplaced else {}))
    assert is_copied is (refusal is None and "left out" not in (note or ""))
    refusals = [(label, refusal in reason) for label, reason in report.refused.items()]
    assert refusals == ([(key_label(database, key), True)] if refusal else [])
    assert [note in text for text in notes_of(left_out)] == ([True] if note else [])


def test_skipped_databases_are_not_scanned_and_are_reported_with_their_sizes():
    left_out = LeftOut(Report(), [2, 3], gains_groups=False)
    assert left_out.databases_to_scan({0: 10, 3: 30}) == {0: 10}
    assert left_out.databases_to_scan({2: 20}) == {}
    left_out.admits(2, b"key")
    assert [note.split(",")[0] for note in notes_of(left_out)] == [
        "left out: database 2 with 20 keys",
        "left out: database 3 with 30 keys",
    ]
