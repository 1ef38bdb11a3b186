"""The scenarios. Each is a function, because the turns that a client starts with depend on the rules."""

from typing import NamedTuple

from .calls import (
    Attempt,
    backup,
    backup_lock_expires,
    cover_of,
    expire,
    flush,
    forgetter,
    get,
    put,
    resolver,
    stall_in_turn,
    transaction,
    turns_expire,
)
from .data import Expiring, KeepTtl, group_of

SCENARIOS = {}
ACCOUNTS = frozendict({"0a": 5, "1b": 5})


class Scenario(NamedTuple):
    """Each client makes its calls in order. Up to `delays` requests time out, and arrive at any later time."""

    clients: list
    store: frozendict = ACCOUNTS
    delays: int = 0
    must_finish: bool = False


def scenario(function):
    SCENARIOS[function.__name__] = function
    return function


def transfer(source="0a", target="1b", amount=1, **options):
    def function(seen):
        return {source: seen.get(source, 0) - amount, target: seen.get(target, 0) + amount}

    return transaction(f"transfer from {source}", [source, target], function, **options)


def set_many(value, *keys, **options):
    return transaction(f"set_many {value}", [], lambda seen: dict.fromkeys(keys, value), **options)


def copy(source, target, **options):
    return transaction(f"{target} = {source} + 1", [source], lambda seen: {target: seen[source] + 1}, **options)


def audit_of(*reads, **options):
    return transaction("audit", reads, **options)


def after_conflict(key, reads, writes=(), *, is_exclusive=True):
    """The options of a transaction that has already lost once, and begins by queuing for its turns."""
    return {"attempts": None, "first_attempt": Attempt(0, cover_of(reads, writes), key, is_exclusive=is_exclusive)}


def in_turn(reads, writes, *, is_exclusive=True):
    """The options of a transaction that holds its turns before any other call begins."""
    cover = cover_of(reads, writes)
    held = frozenset(map(group_of, cover))
    return {"must_succeed": True, "first_attempt": Attempt(0, cover, min(cover), held, is_exclusive)}


# ---------------------------------------------------------------------------------------------------------------- keys


@scenario
def single_reads():
    clients = [[transfer()], [get("1b"), get("0a")], [get("0a"), get("1b")], [resolver(0)], [forgetter(1, 0)]]
    return Scenario(clients, delays=2)


@scenario
def resolvers_in_both_groups():
    """Each group may decide, and a follower may resolve a part at the same time as its leader."""
    resolvers = [[resolver(0)], [resolver(1)], [resolver(1)], [forgetter(0, 1)]]
    return Scenario([[transfer()], [get("0a"), get("1b")], *resolvers], delays=1)


@scenario
def single_writes():
    return Scenario([[transfer()], [put("0a", 9)], [put("1b", None)], [resolver(0)], [forgetter(1, 0)]], delays=2)


@scenario
def local_transaction():
    return Scenario([[transfer()], [copy("0a", "0a")], [resolver(0)]], delays=2)


@scenario
def blind_write():
    reader = [put("0a", 9), get("1b"), get("0a")]
    return Scenario([[set_many(7, "0a", "1b")], reader, [resolver(0), resolver(0)], [forgetter(1, 0)]], delays=2)


@scenario
def rivals():
    return Scenario([[transfer()], [transfer("1b", "0a", 2)], [resolver(0)], [forgetter(1, 0)]], delays=1)


@scenario
def blind_rivals():
    return Scenario([[set_many(7, "0a", "1b")], [set_many(8, "0a", "1b")], [resolver(0)]], delays=1)


@scenario
def second_attempt():
    return Scenario([[set_many(7, "0a", "1b", attempts=2)], [resolver(0)], [resolver(0)], [forgetter(1, 0)]], delays=2)


@scenario
def write_skew():
    return Scenario([[copy("0a", "1b")], [copy("1b", "0a")], [resolver(0)], [resolver(1)]], delays=1)


@scenario
def decider_claimed():
    return Scenario([[set_many(7, "0a", "1b")], [copy("0a", "1b")], [resolver(0)], [resolver(1)]], delays=1)


@scenario
def overtaken():
    return Scenario([[copy("0a", "1b")], [put("0a", 9), get("1b")], [resolver(1)]], delays=2)


@scenario
def three_groups():
    reader = [get("2c"), get("0a"), get("1b")]
    return Scenario(
        [[set_many(7, "0a", "1b", "2c")], reader, [resolver(0)], [resolver(1)], [forgetter(2, 0, 1)]], delays=1
    )


@scenario
def audit():
    return Scenario([[transfer()], [audit_of("0a", "1b")], [audit_of("1b", "0a")], [resolver(0)]], delays=1)


@scenario
def later_read():
    return Scenario([[audit_of("0a", "1b", "0c")], [put("1b", 6), put("0c", 6)], [transfer()]])


def come_and_go():
    """At no time are both keys absent."""
    return [put("0a", 1), put("1b", None), put("1b", 1), put("0a", None)]


@scenario
def came_and_went():
    return Scenario([[audit_of("0a", "1b")], come_and_go()], frozendict({"1b": 1}))


@scenario
def came_and_went_before_a_commit():
    """The keys are absent when they are read, but one or the other exists whenever the write could take effect."""
    count = transaction("count", ["0a", "1b"], lambda seen: {"2c": len(seen)})
    other = [put("0a", 1), get("2c"), put("1b", 1), put("0a", None), put("0a", 1), put("1b", None)]
    return Scenario([[count], other], frozendict(), delays=1)


# -------------------------------------------------------------------------------------------------------------- ranges


@scenario
def range_came_and_went():
    return Scenario([[audit_of("0", "1")], come_and_go()], frozendict({"1b": 1}))


@scenario
def phantom():
    return Scenario(
        [[set_many(7, "0a", "1b")], [audit_of("0", "1")], [get("1"), get("0")], [resolver(0)]], frozendict(), 1
    )


@scenario
def range_emptied():
    sweep = transaction("sweep", ["0"], lambda seen: {**dict.fromkeys(seen), "1b": len(seen)})
    return Scenario([[sweep], [put("0c", 1), get("1b")], [resolver(0)], [resolver(1)]], delays=1)


@scenario
def range_skew():
    """Each transaction adds a key only if the range in the other group is empty."""
    first = transaction("first", ["0"], lambda seen: {} if seen else {"1b": 1})
    second = transaction("second", ["1"], lambda seen: {} if seen else {"0a": 1})
    return Scenario([[first], [second], [resolver(0)]], frozendict(), delays=1)


# ---------------------------------------------------------------------------------------------------- TTLs and backups


@scenario
def expiry():
    renew = transaction("keep_ttl", ["0a"], lambda seen: {"0a": KeepTtl(7), "1b": len(seen)})
    clients = [[renew], [expire("0a")], [get("0a"), get("1b")], [resolver(0)]]
    return Scenario(clients, frozendict({"0a": Expiring(5), "1b": 5}), delays=1)


@scenario
def expiry_of_a_read():
    count = transaction("count", ["0a"], lambda seen: {"1b": len(seen)})
    return Scenario([[count], [expire("0a"), get("1b")], [audit_of("0", "1")]], frozendict({"0a": Expiring(5)}), 1)


@scenario
def backup_beside_a_transfer():
    return Scenario([[transfer()], [backup(0, 1)], [resolver(0), resolver(1)], [backup_lock_expires(0)]], delays=2)


# --------------------------------------------------------------------------------------------------------------- turns

BOTH = ("0a", "1b")


@scenario
def holder_wins():
    rivals = [[set_many(7, "0a", "1c")], [set_many(8, "0c", "1b")], [put("0a", 9)]]
    return Scenario([[transfer(**in_turn(BOTH, BOTH))], *rivals], must_finish=True)


@scenario
def ordinary_holder_wins():
    rivals = [[transfer("0a", "1c")], [transfer("0c", "1b")], [copy("0a", "0a")]]
    return Scenario([[transfer(**in_turn(BOTH, BOTH, is_exclusive=False))], *rivals], must_finish=True)


@scenario
def blind_holder_wins():
    holder = transaction("holder", BOTH, lambda seen: {"0c": 1, "1b": 1}, **in_turn(BOTH, ["0c", "1b"]))
    return Scenario([[holder], [set_many(7, "0c", "1c")]], must_finish=True)


@scenario
def holder_of_a_written_group():
    holder = transaction("holder", ["1b"], lambda seen: dict.fromkeys(BOTH, 1), **in_turn(["1b"], BOTH))
    return Scenario([[holder], [set_many(7, "0a", "1c")]], must_finish=True)


@scenario
def validating_holder_wins():
    holder = transaction("holder", BOTH, lambda seen: {"0c": 1, "1b": 1}, **in_turn(BOTH, ["0c", "1b"]))
    return Scenario([[holder], [put("0a", 9)]], must_finish=True)


@scenario
def holder_and_rival():
    """The rival may claim a key before the turns are granted."""
    clients = [[transfer(**after_conflict("0a", BOTH))], [set_many(7, *BOTH, attempts=None)]]
    return Scenario(clients, must_finish=True)


@scenario
def rival_turns():
    first, second = transfer(**after_conflict("0a", BOTH)), transfer("1b", "0a", 2, **after_conflict("1b", BOTH))
    return Scenario([[first], [second]], must_finish=True)


@scenario
def independent_turns():
    """A transaction on other keys and a blind write both finish, although the first client keeps its ordinary turns."""
    stalled = stall_in_turn(**in_turn(BOTH, BOTH, is_exclusive=False))
    other = transfer("0c", "1d", **after_conflict("0c", ["0c", "1d"]))
    return Scenario([[stalled], [other], [set_many(7, *BOTH, attempts=None)]], must_finish=True)


def overlapping_transfer(own_keys, **options):
    """A transfer whose turns are named after other keys, in each group in which `own_keys` has one."""
    return transfer(**after_conflict(own_keys[0], [*BOTH, *own_keys], **options))


@scenario
def crossed_turns():
    """No two turns have the same name, so each transaction can hold the older turn in one group."""
    return Scenario([[transfer(**after_conflict("0a", BOTH))], [overlapping_transfer(["00", "10"])]], must_finish=True)


@scenario
def crossed_turns_and_changing_deciders():
    first = transfer(follows_busy=True, **after_conflict("0a", BOTH))
    second = transfer(follows_busy=True, **after_conflict("00", [*BOTH, "00", "10"]))
    return Scenario([[first], [second], [set_many(7, *BOTH)]], must_finish=True)


@scenario
def overtaken_in_a_queue():
    """The transaction with the older turn in the first group queues behind the other one in the second."""
    ordinary = {"is_exclusive": False}
    clients = [[transfer(**after_conflict("0a", BOTH, **ordinary))], [overlapping_transfer(["00"], **ordinary)]]
    return Scenario(clients, must_finish=True)


@scenario
def ring_of_turns():
    """Three transactions each share one key with the next, and all their turns have different names."""
    pairs = [("0a", "1b"), ("1b", "2c"), ("0a", "2c")]
    clients = [
        [set_many(number, *pair, **after_conflict("", [*pair, *(f"{key[0]}{number}" for key in pair)]))]
        for number, pair in enumerate(pairs)
    ]
    return Scenario(clients, must_finish=True)


@scenario
def written_group():
    reads = ("1b", "2c")
    writer = transaction("writer", reads, lambda seen: {"0a": 1, "1b": 1}, **after_conflict("1b", reads, BOTH))
    return Scenario([[transfer(**after_conflict("0a", BOTH))], [writer]], must_finish=True)


@scenario
def growing_turns():
    """The second transaction finds out only in its turn that it needs the first group too."""
    grower = transfer("1b", "0a", **after_conflict("1b", ["1b", "2c"]))
    return Scenario([[transfer(**after_conflict("0a", BOTH))], [grower], [put("0a", 9)]], must_finish=True)


@scenario
def persistent_skew():
    return Scenario([[copy("0a", "1b", attempts=None)], [copy("1b", "0a", attempts=None)]], must_finish=True)


@scenario
def turns_of_every_kind():
    """A transfer, a reader and a transaction within one group all queue, and a third group's writer takes no turn."""
    clients = [
        [transfer(**after_conflict("0a", BOTH))],
        [audit_of("1", "0", **after_conflict("1b", ["0", "1"]))],
        [copy("1b", "1b", **after_conflict("1b", ["1b"]))],
        [set_many(7, "1b", "2c")],
    ]
    return Scenario(clients, must_finish=True)


@scenario
def lost_turns():
    """The results stay correct. Progress may then depend on the expiry of the other turns, so it is not checked."""
    clients = [[transfer(**after_conflict("0a", BOTH))], [transfer("1b", "0a", 2, attempts=None)]]
    return Scenario([*clients, [turns_expire(0, 0, 1)]])


@scenario
def flush_beside_turns():
    clients = [[transfer(**after_conflict("0a", BOTH))], [set_many(7, "0c", "1c")], [flush(0)]]
    return Scenario(clients, must_finish=True)


@scenario
def backup_beside_turns():
    return Scenario([[transfer(**after_conflict("0a", BOTH))], [set_many(7, *BOTH)], [backup(0, 1)]], must_finish=True)
