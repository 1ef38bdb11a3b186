"""The Python exports of `local_front.pyx`."""

# ruff: noqa: F401
from tenure._host.attached.compiled import CALL, FENCE, GIVE_UP, LocalFrontEnd, exchange
