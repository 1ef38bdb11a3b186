"""Formats the release check's summary table."""

from tests.release_check.results import FAILED, PASSED, SKIPPED, UNFINISHED, Result

NOT_RUN, OTHER_TREE = "not run", "other tree"
HEADINGS = ("part", "step", "result", "passed", "failed", "skipped", "minutes", "notes")
MAX_NOTES = 25


def outcome_for(tree: str, result: Result | None) -> str:
    """Return the outcome, disregarding results from other source trees."""
    if result is None:
        return NOT_RUN
    return result.outcome if result.tree == tree else OTHER_TREE


def cells(tree: str, result: Result | None) -> tuple[str, ...]:
    outcome = outcome_for(tree, result)
    if result is None:
        return (outcome, "", "", "", "", "")
    if outcome == OTHER_TREE:
        return (outcome, "", "", "", "", f"{result.outcome} on {result.tree}")
    notes = result.notes[:MAX_NOTES] + ["more in the log"] * (len(result.notes) > MAX_NOTES)
    counts = (str(result.counts.get(word, 0)) for word in ("passed", "failed", "skipped"))
    return (outcome, *counts, f"{result.seconds / 60:.1f}", "; ".join(notes).replace("|", r"\|"))


def conclusion(outcomes: set[str]) -> str:
    if FAILED in outcomes:
        return "The release check FAILED."
    if outcomes & {NOT_RUN, OTHER_TREE, UNFINISHED, SKIPPED}:
        return "No step failed, but the release check is not complete for this tree."
    assert outcomes == {PASSED}
    return "The release check passed."


def table(tree: str, results: dict[tuple[str, str], Result | None]) -> str:
    """Format `results`, keyed by (part, step), as Markdown for the release notes."""
    rows = [HEADINGS, *((*names, *cells(tree, result)) for names, result in results.items())]
    widths = [max(len(row[column]) for row in rows) for column in range(len(HEADINGS) - 1)] + [0]
    rows.insert(1, tuple("-" * max(width, 3) for width in widths))
    lines = ["| " + " | ".join(map(str.ljust, row, widths)) + " |" for row in rows]
    outcomes = {outcome_for(tree, result) for result in results.values()}
    return "\n".join([f"Release check of the tree {tree}", "", *lines, "", conclusion(outcomes)])
