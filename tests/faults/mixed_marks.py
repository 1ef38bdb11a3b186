"""The mark of tests that run beside the previous release, which must be compiled first."""

import os

import pytest
from tests.faults.conftest import LONG

needs_previous_release = pytest.mark.skipif(
    not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
)
