"""Which TTLs an import holds in its target, and when. The target and the clock are simulated."""

import pytest

from tenure.migration import early_ttls
from tenure.migration.early_ttls import EarlyTtls
from tenure.migration.held_ttls import held_expiry_ms, real_expiry_ms


class Target:
    """Has the stored expiry of each key by its database and name. The clock starts at 0."""

    def __init__(self, monkeypatch):
        self.expiries, self.now_ms, self.skew_ms, self.error, self.released = {}, 0, 0, None, []
        self.ttls = EarlyTtls(self)
        monkeypatch.setattr(early_ttls, "now_ms", lambda: self.now_ms)

    def require(self, database, commands):
        if self.error is not None and database == 2:
            raise self.error
        return [self.run(database, *command) for command in commands]

    def run(self, database, name, key, *arguments):
        if name == b"PEXPIREAT":
            self.expiries[database, key] = int(*arguments)
            return 1
        assert name == b"PEXPIRETIME"
        return self.expiries.get((database, key), -2)

    def has_database(self, database):
        return database < 9

    def release_ttls_of(self, database, keys):
        self.released += ((database, key) for key in keys)

    def write(self, key, expires_ms, database=1):
        """Store a key as the import does, with a held TTL. Returns the keys that `adjust` has changed."""
        self.expiries[database, key] = -1 if expires_ms is None else held_expiry_ms(expires_ms)
        return self.ttls.adjust(database, [b"missing", key])

    def held(self):
        return {key: real_expiry_ms(at) for (_, key), at in self.expiries.items() if at != real_expiry_ms(at)}


@pytest.fixture
def target(monkeypatch):
    return Target(monkeypatch)


@pytest.mark.parametrize(
    ("expires_ms", "skew_ms", "is_held"),
    [(1, 0, True), (129_999, 0, True), (130_000, 0, False), (130_000, 1, True), (129_999, -1, False)],
)
def test_only_a_ttl_that_ends_soon_stays_held(target, expires_ms, skew_ms, is_held):
    target.skew_ms = skew_ms
    assert target.write(b"a", expires_ms) == ([] if is_held else [b"a"])
    assert target.expiries == {(1, b"a"): held_expiry_ms(expires_ms) if is_held else expires_ms}


def test_released_ttls_are_held_again_two_minutes_before_they_end(target):
    for database, (key, expires_ms) in enumerate({b"c": 400_000, b"a": 300_000, b"b": 309_000}.items()):
        target.write(key, expires_ms, database)
    for target.now_ms, held in [(179_999, []), (180_000, [b"a", b"b"]), (280_000, [b"a", b"b", b"c"])]:
        assert (target.ttls.hold_due(), sorted(target.held())) == ([], held)
    assert target.held()[b"b"] == 309_000


@pytest.mark.parametrize(("now_ms", "late"), [(297_999, []), (298_000, [b"a", b"b"])])
def test_keys_that_are_held_too_late_are_reported_once(target, now_ms, late):
    target.write(b"a", 300_000)
    target.write(b"b", 300_000)
    target.now_ms = now_ms
    assert (sorted(target.ttls.hold_due()), target.ttls.hold_due()) == (late, [])


@pytest.mark.parametrize("expires_ms", [None, 900_000])
def test_key_whose_ttl_has_changed_is_not_due_at_its_old_time(target, expires_ms):
    target.write(b"a", 300_000)
    target.write(b"a", expires_ms)
    target.now_ms = 300_000
    assert (target.ttls.hold_due(), target.held()) == ([], {})


def test_all_keys_of_an_interrupted_step_are_checked_again(target):
    target.write(b"a", 300_000, 1)
    target.write(b"b", 300_000, 2)
    target.now_ms, target.error = 180_000, KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        target.ttls.hold_due()
    target.now_ms, target.error = 300_000, None
    assert (sorted(target.ttls.hold_due()), sorted(target.held())) == ([b"a", b"b"], [b"a", b"b"])


def test_switchover_releases_the_ttls_that_are_still_held(target):
    for key, expires_ms in [(b"held", 1000), (b"renewed", 1000), (b"renewed", 900_000), (b"late", 900_000)]:
        target.write(key, expires_ms)
    target.ttls.release_rest([(2, b"unchecked"), (9, b"in no database")])
    assert target.released == [(1, b"held"), (2, b"unchecked")]
