"""Rate limits, schedules and settings objects. They are built on the calls of a store and need no compiled module."""
