"""Starts and ends what a store runs in the background: its rate limits, schedules and settings objects."""
