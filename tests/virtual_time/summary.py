"""Adds up results, and explains failures."""

import collections
import textwrap

from tests.virtual_time.cases import Result

TRACE_LINES = 25
LISTED_CASES = 12


def explain(result: Result) -> str:
    """Return the end of the trace up to the first violation, its details, and the command that replays the run."""
    lines_before = result.trace.partition("VIOLATION")[0].rstrip().splitlines()
    parts = ["...", *lines_before[-TRACE_LINES:]]
    parts += [f"FAILED: {violation} {violation.details}" for violation in result.violations]
    parts.append(f"To replay this run with its whole trace: {result.case.replay_command()}")
    return "\n".join(parts)


class Summary:
    def __init__(self) -> None:
        self.runs = 0
        self.failed_runs = 0
        self.simulated_s = 0.0
        self.processor_s = 0.0
        self.counts = collections.Counter()
        self._failed_cases = collections.defaultdict(list)  # by violation
        self._first_failures = {}

    def add(self, result: Result) -> None:
        self.runs += 1
        self.simulated_s += result.simulated_s
        self.processor_s += result.processor_s
        self.counts.update(result.counts)
        if result.violations:
            self.failed_runs += 1
            first = str(result.violations[0])  # later ones are usually its consequences
            self._failed_cases[first].append(result.case)
            self._first_failures.setdefault(first, result)

    def describe_failures(self) -> str:
        """Explain the first failure of each kind."""
        parts = []
        for violation, cases in self._failed_cases.items():
            names = ", ".join(map(str, cases[:LISTED_CASES]))
            parts.append(f"{violation} ({len(cases)} runs: {names}{' ...' if len(cases) > LISTED_CASES else ''})")
            parts.append(textwrap.indent(explain(self._first_failures[violation]), "    "))
        return "\n".join(parts)

    def describe_totals(self) -> str:
        """The last line has the form of pytest's, which the release check parses."""
        lines = [f"{count:10} {name}" for name, count in sorted(self.counts.items())]
        lines.append(
            f"{self.runs - self.failed_runs} passed, {self.failed_runs} failed "
            f"in {self.processor_s:.1f}s of processor time, which simulated {self.simulated_s:.0f}s"
        )
        return "\n".join(lines)
