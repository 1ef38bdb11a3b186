"""The Python exports of `greeter.pyx`."""

# ruff: noqa: F401
from tenure._host.attached.compiled import Greeter
