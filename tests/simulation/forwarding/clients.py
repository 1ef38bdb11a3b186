"""Simulated clients and their invariants. Each assertion names the rule that it checks."""

import itertools
import re
import struct
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from tests.simulation.forwarding.world import IDS, Connection, World

from tenure._store import locks
from tenure._wire.varints import decode_varint

OK, UNKNOWN = 0, 101
LARGE = b"." * (1 << 20)
LANES = 6
FORWARD = 1
FORWARD_HEAD = struct.Struct("<24xQBQ")  # term, language and session of a numbered request
EVENT = re.compile(rb"event:\d+;")
TAKER = re.compile(rb"taker:\d+;")
STORM_STEPS = 200
CALM_MS = (20,) * 20 + (0,) * 8  # longer than any forwarder timeout
MAX_LOST = 2  # after this many term changes, a command's outcome may be unknown


def parse(data: bytes, at: int = 0):
    """Parse a RESP2 reply. Return it with its end offset."""
    end = data.index(b"\r\n", at)
    mark, text, at = data[at : at + 1], data[at + 1 : end], end + 2
    assert mark != b"-", text
    if mark == b"+":
        return text, at
    number = int(text)
    if mark == b":" or number < 0:
        return number if mark == b":" else None, at
    if mark == b"$":
        return data[at : at + number], at + number + 2
    items = []
    for _ in range(number):
        item, at = parse(data, at)
        items.append(item)
    return items, at


@dataclass(eq=False)
class Call:
    kind: str
    name: bytes  # the value written, or the consumer's name
    host: int
    sent_ms: int
    term: int
    timeout_ms: int | None = None  # None if non-blocking; 0 blocks forever
    handle: int = 0
    code: int | None = None
    answer: object = None
    ended_ms: int = 0
    ended_term: int = 0
    is_followed: bool = False  # another command was pipelined after this one
    has_left: bool = False
    blocked_ms: int | None = None  # when it was first seen blocked on the leader
    earlier_events: frozenset[bytes] = frozenset()

    def __repr__(self) -> str:
        return f"<{self.kind} {self.name[:16]!r} at {self.host}: code {self.code}, answer {str(self.answer)[:24]}>"


@dataclass
class Lane:
    """A connection that operates on its own list, so that the list records the command order."""

    number: int
    host: int
    calls: list[Call] = field(default_factory=list)

    @property
    def key(self) -> bytes:
        return b"lane:%d" % self.number


class Clients:
    def __init__(self, seed: int) -> None:
        self.world = world = World(seed)
        self.random = world.random
        self.numbers = itertools.count(1)
        self.calls: list[Call] = []
        self.open: dict[tuple[int, int], Call] = {}
        self.lanes: list[Lane] = []
        self.current = [self.new_lane() for _ in range(LANES)]
        self.events: dict[bytes, int] = {}  # commit time by event
        self.cancelled: defaultdict[int, set[bytes]] = defaultdict(set)  # disconnected consumers known to each host
        self.sends_large = self.random.random() < 0.1
        world.on_entry, world.on_commit, world.on_restart = self.check_entry, self.note_commit, self.lose_clients
        world.on_frame = self.check_frame

    def new_lane(self) -> Lane:
        self.lanes.append(Lane(len(self.lanes) + 1, self.random.choice(IDS)))
        return self.lanes[-1]

    def lose_clients(self, host: int) -> None:
        for call in [call for call in self.open.values() if call.host == host]:
            call.has_left, call.code = True, UNKNOWN
            del self.open[host, call.handle]
        self.current = [self.new_lane() if lane.host == host else lane for lane in self.current]

    def note_commit(self, entry: bytes) -> None:
        for name in EVENT.findall(entry):
            self.events.setdefault(name, self.world.now_ms)

    # -------------------------------------------------------------------------------------------------------- sending

    def send(self, kind, name, host, *arguments, lane=0, timeout_ms=None, request=None) -> Call:
        world = self.world
        call = Call(kind, name, host, world.now_ms, world.known_term[host], timeout_ms)
        if request is None:
            arguments = tuple(one if isinstance(one, bytes) else str(one).encode() for one in arguments)
            call.handle = world.hosts[host].submit_command(arguments, lane or len(self.calls) % 500 + 500)
        else:
            call.handle = world.hosts[host].submit_request(request)
        self.calls.append(call)
        self.open[host, call.handle] = call
        return call

    def padding(self) -> bytes:
        return LARGE if self.sends_large and self.random.random() < 0.03 else b""

    def send_in_lane(self) -> None:
        lane = self.random.choice(self.current)
        if lane.number % 2 and lane.calls and lane.calls[-1].code is None:
            return  # odd-numbered lanes do not pipeline
        for call in lane.calls:
            call.is_followed |= call.code is None
        kind = self.random.choice(("push", "move", "move", "length"))
        name = b"own:%d;" % next(self.numbers) + self.padding()
        arguments = {
            "push": ("RPUSH", lane.key, name),
            "move": ("LMOVE", "tokens", lane.key, "LEFT", "RIGHT"),  # changes nothing unless there is a token
            "length": ("LLEN", lane.key),
        }[kind]
        lane.calls.append(self.send(kind, name, lane.host, *arguments, lane=lane.number))

    def produce(self) -> None:
        host, number = self.random.choice(IDS), next(self.numbers)
        kind = self.random.choice(("token", "token", "job", "event", "count"))
        name = b"%b:%d;" % (kind.encode(), number) + (self.padding() if kind == "token" else b"")
        arguments = {
            "token": ("RPUSH", "tokens", name),
            "job": ("RPUSH", "jobs", name),
            "event": ("XADD", "events", "*", "name", name),
            "count": ("APPEND", "counts", name),
        }[kind]
        self.send(kind, name, host, *arguments)

    def block(self) -> None:
        host, number = self.random.choice(IDS), next(self.numbers)
        name, ms = b"taker:%d;" % number, self.random.choice((0, 30, 500, 2000, 4000))
        kind = self.random.choice(("worker", "worker", "reader", "lock", "idle"))
        if kind == "lock":
            request = locks.encode(locks.ACQUIRE, b"lock", number, 700, ms or locks.WAIT_FOREVER_MS, name)
            self.send(kind, name, host, timeout_ms=ms, request=request)
            return
        idle = [
            ("BRPOP", "none", "nothing", ms / 1000),
            ("BLMPOP", ms / 1000, 1, "none", "LEFT", "COUNT", 2),
            ("XREADGROUP", "GROUP", "block", "count", "BLOCK", ms, "COUNT", 1, "STREAMS", "idle", ">"),
        ]
        arguments = {
            "worker": ("BLMOVE", "jobs", name, "LEFT", "RIGHT", ms / 1000),
            "reader": ("XREAD", "COUNT", 1, "BLOCK", ms, "STREAMS", "events", "$"),
            "idle": self.random.choice(idle),
        }[kind]
        if kind == "reader":
            self.world.catch_up(host)  # simulate the read fence
        self.send(kind, name, host, *arguments, timeout_ms=ms).earlier_events = frozenset(self.events)

    def blocked(self) -> list[Call]:
        return [call for call in self.open.values() if call.timeout_ms is not None and not call.has_left]

    def leave(self) -> None:
        """Disconnect a blocked client. Half of those with a timeout are exempt."""
        if not (blocked := [call for call in self.blocked() if not call.timeout_ms or call.sent_ms % 2]):
            return
        call = self.random.choice(blocked[-3:] if self.random.random() < 0.5 else blocked)
        call.has_left = True
        self.world.hosts[call.host].give_up(call.handle)
        self.cancelled[call.host].add(call.name)
        for other in set(IDS) - {call.host}:
            self.world.notify(call.host, other, lambda other=other: self.cancelled[other].add(call.name))

    def take_outcomes(self) -> None:
        for id, host in self.world.hosts.items():
            for handle, code, answer in host.take_outcomes():
                call = self.open.pop((id, handle))
                call.code, call.ended_ms, call.ended_term = code, self.world.now_ms, self.world.term
                if code == OK:
                    call.answer = locks.decode(answer) or None if call.kind == "lock" else parse(answer)[0]

    def ask(self, *arguments):
        call = self.send("question", b"", self.world.leader, *arguments)
        while call.code is None:
            self.world.calm_step(1)
            self.take_outcomes()
        assert call.code == OK
        return call.answer

    # -------------------------------------------------------------------------------------------------------- running

    def run(self, storms: int) -> Counter[str]:
        """Run the simulation, assert the invariants, and return fault and outcome counts."""
        self.ask("XGROUP", "CREATE", "idle", "block", "$", "MKSTREAM")
        if self.sends_large:
            self.ask("SET", "counts", LARGE)  # a large key whose commands have short answers
        actions = {self.send_in_lane: 10, self.produce: 3, self.block: 1.5, self.leave: 0.7}
        for _ in range(storms):
            began_ms = self.world.now_ms
            for _ in range(STORM_STEPS):
                for action in self.random.choices(list(actions), list(actions.values()), k=self.random.randint(0, 2)):
                    action()
                self.world.stormy_step()
                self.take_outcomes()
            for ms in CALM_MS:
                self.world.calm_step(ms)
                self.take_outcomes()
            self.check_calm(began_ms)
        self.check_outcomes()
        return self.world.faults + Counter(f"code {call.code}" for call in self.calls)

    # --------------------------------------------------------------------------------------------------------- checks

    def check_entry(self, entry: bytes) -> None:
        gone = self.cancelled[self.world.leader].intersection(TAKER.findall(entry))
        assert not gone, f"one copy: {gone} took something after the leader could know that it had left"

    def check_frame(self, connection: Connection, kind: int, frame: bytes) -> None:
        if kind != FORWARD:
            return
        term, _, session = FORWARD_HEAD.unpack_from(frame)
        number, _ = decode_varint(frame, FORWARD_HEAD.size)
        sent = connection.numbers.setdefault((term, session, number % (1 << 16)), {0})
        assert number in sent or number > max(sent), "order: a new command was sent before a lost one was repeated"
        sent.add(number)

    def check_calm(self, storm_began_ms: int) -> None:
        world, blocked = self.world, self.blocked()
        assert len(blocked) == len(self.open), f"no answer: {set(self.open.values()) - set(blocked)}"
        copies = world.hosts[world.leader].blocked
        assert copies == len(blocked), f"one copy: the leader holds {copies} requests of {len(blocked)} clients"
        for call in blocked:
            if call.timeout_ms and call.blocked_ms is not None:
                # Only this fault phase and the previous one can delay a retry.
                late_ms = storm_began_ms - call.blocked_ms - call.timeout_ms
                assert late_ms < 1000, f"one meaning: {call} waits {late_ms} ms beyond its deadline"
            call.blocked_ms = call.blocked_ms or world.now_ms

    def check_outcomes(self) -> None:
        calls = list(self.calls)
        lists = {lane.number: self.ask("LRANGE", lane.key, 0, -1) for lane in self.lanes}
        for lane in self.lanes:
            check_order(lane.calls, lists[lane.number])
        taken = {call: self.ask("LRANGE", call.name, 0, -1) for call in calls if call.kind == "worker"}
        events = [fields[1] for _, fields in self.ask("XRANGE", "events", "-", "+")]
        stored = Counter(re.findall(rb"count:\d+;", self.ask("GET", "counts") or b""))
        rest = (self.ask("LRANGE", "tokens", 0, -1), self.ask("LRANGE", "jobs", 0, -1), events)
        stored.update(itertools.chain(*lists.values(), *taken.values(), *rest))
        large_takers = {lane.number for lane in self.lanes if any(len(one) > len(LARGE) for one in lists[lane.number])}
        may_be_large = {call for lane in self.lanes if lane.number in large_takers for call in lane.calls}
        for call in calls:
            if call.kind in {"push", "token", "job", "event", "count"}:
                allowed = {OK: {1}, UNKNOWN: {0, 1}}.get(call.code, {0})
                assert stored[call.name] in allowed, f"at most once: {call} took effect {stored[call.name]} times"
            if call.timeout_ms is not None:
                self.check_blocking(call, taken.get(call), events)
            elif call.code == UNKNOWN and not call.has_left and not call.is_followed:
                has_reason = call.ended_term - call.term >= MAX_LOST or (call.kind == "move" and call in may_be_large)
                assert has_reason, f"real answer: {call} was not repeated"

    def check_blocking(self, call: Call, taken: list[bytes] | None, events: list[bytes]) -> None:
        assert len(taken or ()) <= 1, f"at most once: {call} took {taken}"
        if call.has_left:
            return
        assert call.code in {None, OK}, f"{call} was not repeated"
        if taken is not None:
            assert taken == [call.answer] * (call.answer is not None), f"one copy: {call} took {taken}"
        has_timed_out = call.code == OK and call.answer is None
        if has_timed_out:
            assert 0 < call.timeout_ms <= call.ended_ms - call.sent_ms, f"one meaning: {call} timed out early"
        if call.kind == "reader":
            first = next((name for name in events if name not in call.earlier_events), None)
            if call.answer is not None:
                assert call.answer[0][1][0][1][1] == first, f"one meaning: {call} skipped {first}"
            elif first is not None:
                assert has_timed_out, f"one meaning: {call} still waits after {first}"
                assert self.events[first] >= call.sent_ms + call.timeout_ms, f"one meaning: {call} missed {first}"


def check_order(calls: list[Call], stored: list[bytes]) -> None:
    """Check that replies and list match in-order execution. Commands with unknown outcome may be skipped."""
    lengths = {0}
    for at, call in enumerate(calls):
        lengths = {after for length in lengths for after in lengths_after(call, length, stored)}
        assert lengths, f"order: no list explains the last of {calls[max(at - 4, 0) : at + 1]}"
    assert len(stored) in lengths, f"order: the list has elements that no command explains, after {calls[-4:]}"


def lengths_after(call: Call, length: int, stored: list[bytes]) -> list[int]:
    following = stored[length] if length < len(stored) else b""
    may_append = following == call.name if call.kind == "push" else call.kind == "move" and following[:6] == b"token:"
    if call.code != OK:
        return [length, length + 1] if call.code == UNKNOWN and may_append else [length]
    if call.kind == "length":
        return [length] * (call.answer == length)
    if call.answer is None:
        return [length]
    return [length + 1] * (may_append and call.answer == (length + 1 if call.kind == "push" else following))
