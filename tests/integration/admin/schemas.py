"""Checks a JSON document against its declared type."""

import msgspec

from tenure._observation.schema import MemberStatus


def check(report, schema=MemberStatus):
    """msgspec rejects missing fields and wrong types. It drops unknown fields, which the comparison then notices."""
    assert msgspec.convert(report, schema) == report
    return report
