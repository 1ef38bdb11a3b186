"""The Python exports of `lease_control.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import LEVEL, allow_client_leases, client_leases_of, simulate_lease_clock
