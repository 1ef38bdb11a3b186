"""The alert rules pass `promtool`, each has a test case, and they use only existing metrics."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.harness.processes import plain
from tests.harness.tree import ROOT

RULES = ROOT / "deploy" / "prometheus-alerts.yaml"
CASES = Path(__file__).with_name("alert_cases.yaml")


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs promtool")
@pytest.mark.parametrize("arguments", [("check", "rules", RULES), ("test", "rules", CASES)], ids=["check", "test"])
def test_promtool_accepts_the_alert_rules(arguments):
    done = subprocess.run(["promtool", *arguments], env=plain(), capture_output=True, text=True, check=False)
    assert (done.returncode, "SUCCESS" in done.stdout) == (0, True), done.stdout + done.stderr


def test_each_alert_has_a_test_case():
    assert set(re.findall(r"alert: (\w+)", RULES.read_text())) == set(re.findall(r"\bTenure\w+", CASES.read_text()))


def test_alerts_use_only_documented_metrics():
    """The manual's tables are generated from real metrics."""
    listed = set(re.findall(r"^\| `(tenure_\w+)", (ROOT / "docs" / "monitoring.md").read_text(), re.MULTILINE))
    assert set(re.findall(r"\btenure_\w+", RULES.read_text())) <= listed
