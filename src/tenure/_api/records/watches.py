"""Stored pickles contain this path of `RecordChange`."""

from tenure._services.records.watches import RecordChange as RecordChange  # noqa: PLC0414
