"""The clients' calls, and the work that runs beside the leaders.

A call has a meaning, which is what it does if it runs alone on one dictionary, and a program. A program is a generator
that yields requests, `(group, method, *arguments)`, and receives their answers. It returns its result, or the next
`Attempt`.
"""

from dataclasses import dataclass
from itertools import permutations
from typing import NamedTuple
lazy from collections.abc import Callable

from .data import group_of, is_range, select
from .group import BUSY, CONFLICT, DONE, Part, ReadSet, Turn
from .rules import holds

NO_ANSWER, REFUSED, NO_EFFECT, UNKNOWN = "no answer", "refused", "no effect", "unknown"
MAX_ROUNDS = 2
CHOOSE = "choose"  # takes the place of a group; the search answers with each of the arguments


class Attempt(NamedTuple):
    """All that a program remembers of its earlier attempts."""

    number: int = 0
    cover: frozenset = frozenset()  # empty if it takes no turns
    conflict: str = ""  # the key after which the turn in its group is named; the others use their first key
    held: frozenset = frozenset()  # the groups in which it holds a turn
    is_exclusive: bool = True
    decider: int | None = None  # kept, since the search would take a lucky change of the decider for progress


@dataclass(frozen=True, eq=False)
class Call:
    """`meaning` maps the whole store to the result and the writes. It is None for work that no client observes."""

    name: str
    meaning: Callable | None
    program: Callable
    first_attempt: Attempt = Attempt()  # noqa: RUF009
    must_succeed: bool = False


# ----------------------------------------------------------------------------------------------- calls within one group


def get(read):
    def program(client, attempt):
        if not holds("undecided_waits"):
            found, claims = yield group_of(read), "peek", read
            if not claims or claims[0][0] not in (yield claims[0][1], "get", "decisions"):
                return found
        return (yield group_of(read), "read", read)[0]

    return Call(f"get {read}", lambda store: (select(store, read), {}), program)


def put(key, value):
    def program(client, attempt):
        return (yield group_of(key), "put", frozendict({key: value}))

    return Call(f"put {key}={value}", lambda store: (DONE, {key: value}), program)


def flush(group):
    def program(client, attempt):
        return (yield group, "flush")

    return Call(f"flush {group}", lambda store: (DONE, dict.fromkeys(select(store, str(group)))), program)


def expire(key):
    """The collector, or an eviction."""

    def program(client, attempt):
        yield group_of(key), "pass_time"
        return DONE if (yield group_of(key), "expire", key) == DONE else NO_EFFECT

    return Call(f"expire {key}", lambda store: (DONE, {key: None}), program)


# --------------------------------------------------------------------------------------------------------- transactions


def transaction(name, reads, function=lambda seen: {}, *, attempts=1, follows_busy=False, **options):
    """Read the keys and ranges in order, and write what `function` returns for the items that were found.

    If `attempts` is None, retry until it commits, and take turns after the first failure. Any written group may decide
    at first. With `follows_busy`, a written group that answers BUSY decides from then on.
    """

    def meaning(store):
        return (seen := select(store, *reads)), function(seen)

    def program(client, attempt):
        attempt = yield from take_turns(client, attempt)
        seen, read_sets, outcome = yield from read_at_one_instant(reads)
        writes, busy_groups = function(seen) if outcome == DONE else {}, []
        if writes:
            id = client, name, attempt.number if holds("new_id") else 0
            written = sorted({group_of(key) for key in writes})
            decider = attempt.decider if attempt.decider in written else (yield CHOOSE, *written)
            outcome = yield from commit(client, id, read_sets, writes, decider, busy_groups)
            if attempts is None:
                attempt = attempt._replace(decider=min(busy_groups) if busy_groups and follows_busy else decider)
        if outcome in {DONE, UNKNOWN} or attempt.number + 1 == attempts:
            yield from release_turns(client, attempt)
            return {DONE: seen, UNKNOWN: UNKNOWN}.get(outcome, NO_EFFECT)
        if attempts is not None:
            return attempt._replace(number=attempt.number + 1)
        if busy_groups and holds("gives_way"):
            attempt = yield from release_turns(client, attempt, above=min(busy_groups))
        cover = attempt.cover | cover_of(reads, writes)
        if cover != attempt.cover and holds("retake_all"):
            attempt = yield from release_turns(client, attempt)
        return attempt._replace(cover=cover, conflict=attempt.conflict or min(cover))

    return Call(name, meaning, program, **options)


def cover_of(reads, writes):
    groups = {group_of(read) for read in reads} if reads and not holds("written_groups") else range(10)
    return frozenset([*reads, *(key for key in writes if holds("cover_has_writes") and group_of(key) in groups)])


def turns_of(client, attempt):
    """Return the turns that an attempt needs by group, in the order in which it takes them."""
    groups = sorted({group_of(read) for read in attempt.cover})
    if not holds("ascending"):
        groups.sort(key=lambda group: group != group_of(attempt.conflict))
    turns = {}
    for group in groups:
        cover = tuple(sorted(read for read in attempt.cover if group_of(read) == group))
        name = attempt.conflict if attempt.conflict in cover else cover[0]
        turns[group] = Turn(name if holds("own_names") else "groups", client, cover, attempt.is_exclusive)
    return turns


def take_turns(client, attempt):
    turns = turns_of(client, attempt)
    for group, turn in turns.items():
        if group not in attempt.held:
            yield group, "take_turn", turn
    return attempt._replace(held=frozenset(turns))


def release_turns(client, attempt, above=-1):
    released = sorted(group for group in attempt.held if group > above)
    for group in released:
        yield group, "release_turn", client
    return attempt._replace(held=attempt.held.difference(released))


def find_instant(read_sets, newest=None, own=None):
    """Validate until a round passes. A read set that is touched but true advances to the new version."""
    groups = [group for group in read_sets if group != newest]
    for _ in range(MAX_ROUNDS):
        touched = []
        for group in groups:
            answer = yield group, "validate", read_sets[group], own
            if isinstance(answer, int):
                read_sets[group] = read_sets[group]._replace(since=answer)
                touched.append(group)
            elif answer != DONE:
                return answer
        if not touched:
            return DONE
        groups = list(read_sets) if holds("whole_round") else touched
    return CONFLICT


def read_at_one_instant(reads):
    """Return the items that were found, each group's read set, and DONE or the reason for giving up."""
    seen, read_sets, outcome = frozendict(), {}, DONE
    for read in reads:
        group = group_of(read)
        found, version = yield group, "read", read
        seen |= found
        counts = frozendict({read: len(found)})
        if (earlier := read_sets.get(group)) is None:
            read_sets[group] = ReadSet(counts, version)
            if holds("new_group_validates"):
                outcome = yield from find_instant(read_sets, newest=group)
        else:
            read_sets[group] = earlier._replace(counts=earlier.counts | counts)
            if holds("later_read_validates") and (yield group, "validate", ReadSet(counts, earlier.since)) != DONE:
                outcome = yield from move_instant(read_sets, group, earlier, version)
        if outcome != DONE:
            break
    return seen, read_sets, outcome


def move_instant(read_sets, group, earlier, version):
    """Continue with the `version` of a later read, if the group's `earlier` reads are still true."""
    if (answer := (yield group, "validate", earlier)) != DONE and not isinstance(answer, int):
        return answer
    read_sets[group] = read_sets[group]._replace(since=version)
    return (yield from find_instant(read_sets))


def unclaimed_reads(read_sets, writes):
    """Return each group's read set without the reads that the transaction's own claims protect."""

    def is_claimed(read, count):
        if is_range(read):
            return not holds("range_is_unclaimed") and len(select(writes, read)) >= count > 0
        return read in writes

    left = {
        group: ReadSet(frozendict({r: n for r, n in counts.items() if not is_claimed(r, n)}), since)
        for group, (counts, since) in read_sets.items()
    }
    return {group: read_set for group, read_set in left.items() if read_set.counts}


def commit(client, id, read_sets, writes, decider, busy_groups):
    """Return DONE, UNKNOWN, or the reason why the transaction had no effect.

    Adds the groups whose PREPARE or DECIDE has answered BUSY to `busy_groups`.
    """
    written = sorted({group_of(key) for key in writes})
    shares = {group: (read_sets.get(group, ReadSet()), select(writes, str(group))) for group in written}
    if {*written, *read_sets} == {decider}:
        return (yield decider, "commit", client, *shares[decider])

    unclaimed = unclaimed_reads(read_sets, writes)
    is_short = unclaimed.keys() <= {decider} or not holds("short_form")
    preparing = [group for group in written if group != decider or not is_short]
    decider_version = read_sets[decider].since if decider in read_sets else (yield decider, "get", "version")
    to_validate = {} if is_short else unclaimed

    outcome = DONE if holds("validation_follows_prepares") else (yield from find_instant(to_validate, own=id))
    for group in (yield CHOOSE, *permutations(preparing)) if len(preparing) > 1 else preparing:  # all are sent at once
        answer = yield group, "prepare", client, id, shares[group][0], Part(decider, decider_version, shares[group][1])
        busy_groups += [group] * (answer == BUSY)
        if outcome == DONE and (answer != NO_ANSWER or holds("all_prepared")):
            outcome = answer
    if outcome == DONE and holds("validation_follows_prepares"):
        outcome = yield from find_instant(to_validate, own=id)
    commits = False
    if outcome == DONE:
        carried = shares[decider] if is_short else (ReadSet(), frozendict())
        outcome = yield decider, "decide", client, id, decider_version, len(written) > 1, *carried
        busy_groups += [decider] * (outcome == BUSY)
        commits = outcome == DONE
        if outcome == NO_ANSWER:
            commits = holds("unknown_is_resolved") and (yield decider, "resolve", id, decider_version)
            outcome = UNKNOWN if holds("resolve_is_no_outcome") else DONE if commits else CONFLICT
    for group in preparing:
        if outcome != DONE or group != decider:
            yield group, "finish", client, id, commits
    return outcome


def backup(*groups):
    """It is meant to see one instant, which is true only while every write spans the groups."""

    def program(client, attempt):
        found = frozendict()
        for batch in [groups] if holds("backup_drains_all") else [[group] for group in reversed(groups)]:
            for group in batch:
                yield group, "lock_for_backup"
                yield group, "await_no_claims"
            for group in batch:
                found |= yield group, "get", "data"
        for group in groups:
            if not (yield group, "unlock_for_backup") and holds("backup_checks_lock"):
                return NO_EFFECT
        return found

    return Call("backup", lambda store: (store, {}), program)


# --------------------------------------------------------------------------------------------------- beside the leaders


def resolver(group):
    """It has no clock, so it may take any part for abandoned at any time."""

    def program(client, attempt):
        for id, part in sorted((yield group, "get", "parts").items()):
            commits = holds("decider_is_asked") and (yield part.decider, "resolve", id, part.decider_version)
            yield group, "finish", None, id, commits

    return Call(f"resolver {group}", None, program)


def forgetter(group, *others):
    """The resolver's other job, which drops the decisions that no part in the `others` needs."""

    def program(client, attempt):
        decisions = (yield group, "get", "decisions") if holds("decisions_first") else None
        needed = set()
        for other in others if holds("decision_is_kept") else ():
            needed.update((yield other, "get", "parts"))
        if decisions is None:
            decisions = yield group, "get", "decisions"
        yield group, "forget", decisions - needed

    return Call(f"forgetter {group}", None, program)


def backup_lock_expires(group):
    def program(client, attempt):
        yield group, "unlock_for_backup"

    return Call("the backup lock expires", None, program)


def stall_in_turn(**options):
    """A client that holds its turns, and neither commits nor releases them."""

    def program(client, attempt):
        yield 0, "get", "version"

    return Call("a stalled transaction", None, program, options["first_attempt"])


def turns_expire(holder, *groups):
    def program(client, attempt):
        for group in groups:
            yield group, "release_turn", holder

    return Call("a turn expires", None, program)
