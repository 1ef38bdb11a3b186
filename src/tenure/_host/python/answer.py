"""The Python exports of `answer.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import Answer
