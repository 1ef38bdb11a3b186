"""The Python exports of `completions.pyx`."""

# ruff: noqa: F401
from tenure._host.python.compiled import CompletionInbox, SubmissionHandle
