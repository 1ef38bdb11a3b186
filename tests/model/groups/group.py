"""One group, as a linearizable state machine. Each public method is a request, and returns a new state and an answer.

The answer WAIT means that the request stays at the leader, and is evaluated again later.
"""

from typing import NamedTuple

from .data import Expiring, is_range, select, updated
from .rules import holds

DONE, WAIT, BUSY, CONFLICT, TOO_OLD = "done", "wait", "busy", "conflict", "too old"


class ReadSet(NamedTuple):
    """What a transaction has read in one group: the number of keys under each key or range, as of a version."""

    counts: frozendict = frozendict()
    since: int = 0


class Part(NamedTuple):
    decider: int
    decider_version: int
    writes: frozendict


class Turn(NamedTuple):
    name: str
    holder: int
    cover: tuple[str, ...]
    is_exclusive: bool


class Group(NamedTuple):
    data: frozendict
    version: int = 0
    changed_at: frozendict = frozendict()  # by key, including deleted keys
    parts: frozendict = frozendict()  # by id; their keys are claimed
    decisions: frozenset = frozenset()
    horizon: int = 0
    turns: tuple[Turn, ...] = ()  # oldest first
    is_braking: bool = False
    has_backup_lock: bool = False
    ttls_have_run_out: bool = False

    def _write(self, writes):
        if not writes:
            return self
        version = self.version + 1
        changed_at = self.changed_at | dict.fromkeys(writes, version)
        return self._replace(data=updated(self.data, writes), version=version, changed_at=changed_at)

    def _claims(self, reads, own=None):
        """Return the ids of the other transactions that claim any of the keys or ranges."""
        return [
            id
            for id, part in self.parts.items()
            for read in reads
            for key in select(part.writes, read)
            if id != own and (key in self.data or not is_range(read) or holds("range_sees_claims"))
        ]

    def _has_changed(self, read_set):
        """The check of a transaction within one group, to which a key that came and went makes no difference."""
        return any(
            len(found := select(self.data, read)) != count
            or any(self.changed_at.get(key, 0) > read_set.since for key in found)
            for read, count in read_set.counts.items()
        )

    def _meets_turn(self, keys, client, has_read=False):
        """Whether a turn that the request must obey covers any of the keys, and is older than the client's own."""
        for turn in self.turns:
            if turn.holder == client:
                break
            is_obeyed = turn.is_exclusive or (has_read and holds("readers_obey_turns"))
            if is_obeyed and any(key.startswith(turn.cover) for key in keys):
                return True
        return False

    # ------------------------------------------------------------------------------------------ calls within one group

    def read(self, read):
        if self._claims([read]) and holds("read_waits"):
            return self, WAIT
        return self, (select(self.data, read), self.version)

    def peek(self, key):
        """Return the key's value in spite of claims, and the id and decider of each claim."""
        return self, (select(self.data, key), tuple((id, self.parts[id].decider) for id in self._claims([key])))

    def put(self, writes):
        if (self._claims(writes) and holds("write_waits")) or self._meets_turn(writes, None):
            return self, WAIT
        return self._write(writes), DONE

    def commit(self, client, read_set, writes):
        if self._claims([*read_set.counts, *writes]) and holds("commit_waits"):
            return self, WAIT
        if self._has_changed(read_set):
            return self, CONFLICT
        return (self, WAIT) if self._meets_turn(writes, client, read_set.counts) else (self._write(writes), DONE)

    def flush(self):
        """Stands for every command that needs a group without claims."""
        if self.parts:
            return self._replace(is_braking=True), WAIT
        if self.turns:
            return self._replace(is_braking=self.is_braking and not holds("brake_ends")), WAIT
        return self._replace(is_braking=False)._write(dict.fromkeys(self.data)), DONE

    def pass_time(self):
        return self._replace(ttls_have_run_out=True), DONE

    def expire(self, key):
        if not isinstance(self.data.get(key), Expiring) or (self._claims([key]) and holds("expiry_skips_claims")):
            return self, BUSY
        return self._write({key: None}), DONE

    # ---------------------------------------------------------------------------------------- transactions over groups

    def validate(self, read_set, own=None):
        """Answers with the group's version if the reads are true now, but may not have been all the time."""
        if self._claims(read_set.counts, own) and holds("validation_sees_claims"):
            return self, BUSY if own is None or holds("validation_never_waits") else WAIT
        scanned = [
            r for r in read_set.counts if holds("range_sees_journal" if is_range(r) else "validation_sees_journal")
        ]
        is_touched = any(version > read_set.since for version in select(self.changed_at, *scanned).values())
        return self, CONFLICT if self._has_changed(read_set) else self.version if is_touched else DONE

    def prepare(self, client, id, read_set, part):
        if (
            self.is_braking
            or (self.has_backup_lock and holds("backup_refuses"))
            or (self._claims([*read_set.counts, *part.writes]) and holds("prepare_sees_claims"))
            or (self._meets_turn(part.writes, client, read_set.counts) and holds("prepare_obeys_turns"))
        ):
            return self, BUSY
        if self._has_changed(read_set) and holds("prepare_checks"):
            return self, CONFLICT
        prepared = self._replace(parts=self.parts | {id: part})
        return (prepared, DONE) if holds("prepare_keeps_turn") else prepared.release_turn(client)

    def decide(self, client, id, decider_version, has_other_parts, read_set, writes):
        if decider_version < self.horizon and holds("horizon"):
            return self, TOO_OLD
        if self._claims([*read_set.counts, *writes]) and holds("decide_sees_claims"):
            return self, BUSY
        if self._meets_turn(writes, client, read_set.counts) and holds("decide_obeys_turns"):
            return self, BUSY if holds("decide_never_waits") else WAIT
        if self._has_changed(read_set):
            return self, CONFLICT
        decisions = self.decisions | {id} if has_other_parts else self.decisions
        return self._end_part(id, True)._write(writes)._replace(decisions=decisions), DONE

    def finish(self, client, id, commits):
        if id in self.parts:
            if self.is_braking and not holds("finish_passes_brake"):
                return self, WAIT
            if commits and self._meets_turn(self.parts[id].writes, client) and not holds("finish_passes_turns"):
                return self, WAIT
        return self._end_part(id, commits), DONE

    def _end_part(self, id, commits):
        if id not in self.parts:
            return self
        ended = self._replace(parts=frozendict({other: part for other, part in self.parts.items() if other != id}))
        writes = self.parts[id].writes if commits else {}
        if self.ttls_have_run_out and not holds("finish_keeps_ttl"):
            ended = ended._write({key: None for key in writes if isinstance(self.data.get(key), Expiring)})
        return ended._write(writes)

    def resolve(self, id, decider_version):
        if id in self.decisions:
            return self, True
        return self._replace(
            horizon=max(self.horizon, decider_version + 1), version=max(self.version, decider_version + 1)
        ), False

    def forget(self, ids):
        return self._replace(decisions=self.decisions - ids), DONE

    def get(self, field):
        return self, getattr(self, field)

    # ----------------------------------------------------------------------------------------------------------- locks

    def take_turn(self, turn):
        if any(held.name == turn.name for held in self.turns):
            return self, WAIT
        return self._replace(turns=(*self.turns, turn)), DONE

    def release_turn(self, client):
        return self._replace(turns=tuple(turn for turn in self.turns if turn.holder != client)), DONE

    def lock_for_backup(self):
        return self._replace(has_backup_lock=True), DONE

    def await_no_claims(self):
        return self, WAIT if self.parts and holds("backup_drains") else DONE

    def unlock_for_backup(self):
        """Answers whether the lock was still held."""
        return self._replace(has_backup_lock=False), self.has_backup_lock
