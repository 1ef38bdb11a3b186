"""The per-test, faulthandler and CI timeouts are consistent."""

import re
import tomllib

from tests.harness.tree import ROOT

LIMIT = re.compile(r"(?:mark\.timeout\(|^LONG_TIMEOUT_S = )(\d+)\b(?! \*)", re.MULTILINE)


def test_faulthandler_timeout_is_between_test_timeouts_and_ci_deadline():
    options = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    limits = [int(found) for path in (ROOT / "tests").rglob("*.py") for found in LIMIT.findall(path.read_text())]
    [deadline_minutes] = re.findall(r"\btimeout -.* (\d+)m ", (ROOT / ".ci/run").read_text())
    assert max(options["timeout"], *limits) < options["faulthandler_timeout"] < 60 * int(deadline_minutes)
