"""The Python exports of `front_end.pyx`."""

# ruff: noqa: F401
from tenure._host.compiled import FrontEnd
