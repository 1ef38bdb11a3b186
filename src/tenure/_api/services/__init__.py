"""Starts and stops a store's background services: rate limits, schedules and settings objects."""
