"""How an import rewrites the TTLs in a source's commands, so that no key expires in the target by itself."""

import pytest

from tenure.migration.held_ttls import (
    HOLD_OFFSET_MS,
    HORIZON_MS,
    held_expiry_ms,
    may_set_field_ttls,
    real_expiry_ms,
    with_held_ttl,
)


@pytest.mark.parametrize(
    ("expires_ms", "is_held", "released_ms"),
    [(0, True, 1), (1, True, 1), (HORIZON_MS - 1, True, HORIZON_MS - 1), (HORIZON_MS, False, HORIZON_MS)],
)
def test_ttl_is_held_and_released_exactly_once(expires_ms, is_held, released_ms):
    held_ms = held_expiry_ms(expires_ms)
    assert (held_ms > HOLD_OFFSET_MS, held_expiry_ms(held_ms)) == (is_held, held_ms)
    assert real_expiry_ms(held_ms) == real_expiry_ms(released_ms) == released_ms


@pytest.mark.parametrize("expires_ms", [HOLD_OFFSET_MS, HOLD_OFFSET_MS + HORIZON_MS])
def test_far_expiry_that_was_never_held_is_not_released(expires_ms):
    assert real_expiry_ms(expires_ms) == expires_ms


@pytest.mark.parametrize(
    ("command", "rewritten"),
    [
        ("PEXPIREAT key 100", "PEXPIREAT key HELD"),
        ("pexpireat key 100 GT", "pexpireat key HELD"),
        ("RESTORE key 100 payload ABSTTL", "RESTORE key HELD payload ABSTTL"),
        ("RESTORE key 0 payload", None),
        ("SET key value PXAT 100", "SET key value PXAT HELD"),
        ("SET key value NX pxat 100 GET", "SET key value NX pxat HELD GET"),
        ("SET key PXAT KEEPTTL", None),
        ("SET key value PXAT soon", None),
        ("RPUSH key value PXAT 100", None),
        ("HPEXPIREAT key 100 FIELDS 1 a", "HPEXPIREAT key 105 FIELDS 1 a"),
        ("HPEXPIREAT key soon FIELDS 1 a", None),
        ("HSETEX key PXAT 100 FIELDS 1 a 1", "HSETEX key PXAT 105 FIELDS 1 a 1"),
        ("hsetex key FNX pxat 100 FIELDS 1 a 1", "hsetex key FNX pxat 105 FIELDS 1 a 1"),
        ("HSETEX key FIELDS 1 PXAT 100", None),
    ],
)
def test_expiry_moves_to_the_targets_clock_and_only_that_of_a_key_is_held(command, rewritten):
    expected = (rewritten or command).replace("HELD", str(HOLD_OFFSET_MS + 105))
    assert with_held_ttl(command.encode().split(), skew_ms=5) == expected.encode().split()


@pytest.mark.parametrize(
    ("command", "may"),
    [
        (b"hpexpireat key 100 FIELDS 1 a", True),
        (b"HSETEX key pxat 100 FIELDS 1 a 1", True),
        (b"HSETEX PXAT KEEPTTL FIELDS 1 a 1", False),
        (b"SET key value PXAT 100", False),
        (b"RESTORE key 0 \x16hash", True),
        (b"RESTORE key 0 \x18hash", True),
        (b"RESTORE key 0 \x19hash", True),
        (b"RESTORE key 0 \x10hash", False),
    ],
)
def test_commands_that_may_give_a_field_a_ttl(command, may):
    assert may_set_field_ttls(command.split()) is may
