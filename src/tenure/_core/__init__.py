"""Compiled primitives: clocks, the lease word, the fence, queues and wakeups."""
