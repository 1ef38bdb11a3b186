"""Reads and transactions over several groups. See docs/internals/design/0031-transactions-over-groups.md.

Transactions within one group use `read_sets` and `turn_ranges` too.
"""
