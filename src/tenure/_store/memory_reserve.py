"""The Python exports of `memory_reserve.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import prepare_reserve_decision, review_reserve_decision
