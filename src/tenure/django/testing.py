"""`Runner`: a Django test runner that gives each test a fresh sandbox."""

import unittest
from typing import Any

from django.test.runner import DiscoverRunner, ParallelTestSuite, RemoteTestResult, RemoteTestRunner

from tenure._sandbox.isolation import begin_test, end_test, isolate

__all__ = ["Runner"]


class Fresh(unittest.TestResult):
    """Resets the sandbox around each test.

    This uses the hooks of `TestResult` because they run before `setUp` and work with any test class.
    """

    def startTest(self, test: unittest.TestCase) -> None:  # noqa: N802
        begin_test()
        super().startTest(test)

    def stopTest(self, test: unittest.TestCase) -> None:  # noqa: N802
        super().stopTest(test)
        end_test()


class WorkerResult(Fresh, RemoteTestResult):
    pass


class WorkerRunner(RemoteTestRunner):
    resultclass = WorkerResult


class ParallelSuite(ParallelTestSuite):
    runner_class = WorkerRunner


class Runner(DiscoverRunner):
    """A Django test runner that gives each test a fresh sandbox.

    To use it, set `TEST_RUNNER` to "tenure.django.testing.Runner". With `--parallel`, each worker gets its own sandbox.
    """

    parallel_test_suite = ParallelSuite

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        isolate()  # only needed when a script runs the tests; otherwise `TenureConfig` has already called it
        super().__init__(*args, **kwargs)

    def get_resultclass(self) -> type:
        """Return Django's result class, extended to reset the sandbox before each test."""
        return type("Result", (Fresh, super().get_resultclass() or unittest.TextTestResult), {})
