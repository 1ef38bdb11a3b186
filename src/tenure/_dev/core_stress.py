"""The Python exports of `core_stress.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import LeaseStorm, QueueStorm, native_thread_facts, publish_range, watch_index
