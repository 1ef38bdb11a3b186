"""Parses a step's result from pytest's output, and stores it next to the log."""

import json
import re
from collections import Counter
from dataclasses import asdict, dataclass, field
from pathlib import Path

PASSED, FAILED, SKIPPED, UNFINISHED = "passed", "FAILED", "skipped", "UNFINISHED"

COLOUR = re.compile(r"\x1b\[[0-9;]*m")
SUMMARY = re.compile(r"^(?:=+ )?((?:\d+ \w+(?:, )?)+) in \d+\.\d+s", re.MULTILINE)
SKIP = re.compile(r"^SKIPPED \[(\d+)\] (?:\S+\.py(?::\d+)?: )?(.*)$", re.MULTILINE)
KNOWN_FAULT = re.compile(r"^XFAIL .*? - (.*)$", re.MULTILINE)
FAILURE = re.compile(r"^(?:FAILED|ERROR) (\S+\.py.*?)(?: - .*)?$", re.MULTILINE)


@dataclass
class Result:
    tree: str
    outcome: str
    seconds: float = 0.0
    counts: dict[str, int] = field(default_factory=dict)  # by pytest outcome: passed, failed, skipped, ...
    notes: list[str] = field(default_factory=list)

    def save(self, path: Path) -> None:
        """Write the file atomically, since a concurrent run may be reading it."""
        draft = path.with_suffix(".new")
        draft.write_text(json.dumps(asdict(self), indent=1) + "\n")
        draft.replace(path)

    @classmethod
    def load(cls, path: Path) -> Result | None:
        return cls(**json.loads(path.read_text())) if path.exists() else None


def result_of(tree: str, status: int, seconds: float, output: str) -> Result:
    """Parse a step's pytest runs. Success requires exit status 0, no failures and at least one pass."""
    output = COLOUR.sub("", output)
    counts: Counter[str] = Counter()
    for summary in SUMMARY.findall(output):
        for number, word in re.findall(r"(\d+) (\w+)", summary):
            counts["failed" if word in ("error", "errors") else word] += int(number)
    skips: Counter[str] = Counter()
    for number, reason in SKIP.findall(output):
        skips[reason] += int(number)
    notes = [f"failed: {test}" for test in dict.fromkeys(FAILURE.findall(output))]
    notes += [f"{number} skipped: {reason}" for reason, number in skips.items()]
    notes += [f"{number} with a known fault: {why}" for why, number in Counter(KNOWN_FAULT.findall(output)).items()]
    if status != 0 or counts["failed"]:
        outcome = FAILED
        notes.insert(0, f"exit status {status}")
    elif counts["passed"]:
        outcome = PASSED
    elif counts["skipped"]:
        outcome = SKIPPED
    else:
        outcome = FAILED
        notes.insert(0, "no test ran")
    return Result(tree, outcome, seconds, dict(counts), notes)
