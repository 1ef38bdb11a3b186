"""Redis clients that pipeline a mix of reads and writes.

A client that sends `RPUSH q job`, `LRANGE q 0 -1`, `DEL q` expects to delete only what it has read. A connection's
commands must therefore take effect in order, even across leader changes, and a read must never see a later command
from the same connection. `check_pipelines` searches for a total order that explains all replies and preserves each
connection's order.

A connection is dropped once a command goes unanswered, and its pending writes are recorded as unknown. Rejected
commands are left out of the history, so the check fails if one takes effect.
"""

import itertools
import json
import random
import threading
import time
from typing import Any
lazy from collections.abc import Callable, Sequence

from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Wire, encode

from tenure.sim.sequential import Asked, explain_history

REFUSED = (b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING")
READS = ("GET", "LRANGE", "LLEN")
SHAPES: tuple[tuple[tuple[str, ...], ...], ...] = (
    (("RPUSH", "{job}"), ("LRANGE", "0", "-1"), ("DEL",)),
    (("RPUSH", "{job}"), ("LRANGE", "0", "-1"), ("DEL",)),
    (("LLEN",), ("RPUSH", "{job}"), ("LRANGE", "0", "-1"), ("LPOP",), ("LLEN",)),
    (("SET", "{job}"), ("GET",), ("DEL",), ("GET",)),
    (("RPUSH", "{job}"),),  # the next pipeline shows whether this write took effect
)
WRONG_TYPE = "WRONGTYPE"
KEY_LASTS = 40  # pipelines per key, to keep the checker's search short
PAUSE_S = 0.02

State = tuple[str, ...] | str


class OneKey:
    """A model of one key that holds a list, a string or nothing. Commands are JSON lists: [name, key, *args]."""

    def partition(self, data: bytes) -> str:
        return str(json.loads(data)[1])

    def initial(self) -> State:
        return ()

    def step(self, state: State, data: bytes) -> tuple[State, bytes]:
        name, _, *arguments = json.loads(data)
        after, answer = getattr(self, "do_" + name.lower())(state, *arguments)
        return after, json.dumps(answer).encode()

    def do_rpush(self, items: Any, value: str) -> Any:
        return ((*items, value), len(items) + 1) if isinstance(items, tuple) else (items, WRONG_TYPE)

    def do_lrange(self, items: Any, _: str, __: str) -> Any:
        return items, list(items) if isinstance(items, tuple) else WRONG_TYPE

    def do_llen(self, items: Any) -> Any:
        return items, len(items) if isinstance(items, tuple) else WRONG_TYPE

    def do_lpop(self, items: Any) -> Any:
        if not isinstance(items, tuple):
            return items, WRONG_TYPE
        return items[1:], items[0] if items else None

    def do_set(self, _: Any, value: str) -> Any:
        return value, "OK"

    def do_get(self, value: Any) -> Any:
        return value, WRONG_TYPE if value and isinstance(value, tuple) else value or None

    def do_del(self, value: Any) -> Any:
        return (), int(bool(value))


def plain(reply: Any) -> Any:
    if isinstance(reply, Error):
        return bytes(reply).split()[0].decode()
    if isinstance(reply, list):
        return [plain(one) for one in reply]
    return reply.decode() if isinstance(reply, bytes) else reply


class Pipelines:
    """Runs several pipelining clients in threads for the duration of a `with` block."""

    def __init__(
        self, ports: Callable[[], Sequence[int]], *, clients: int, seed: int, answer_s: tuple[float, float] = (0.3, 6.0)
    ) -> None:
        """`ports` returns the current Redis ports. Client timeouts are drawn from the range `answer_s`."""
        self.ports = ports
        self.answer_s = answer_s
        self.history: list[Asked] = []
        self.answered = 0
        self.refused = 0
        self.last_answered_ns = {f"p{i}": 0 for i in range(clients)}  # when each client last had all its replies
        self.too_slow: list[str] = []  # commands that timed out on an open connection
        self.errors: list[BaseException] = []
        self.over = threading.Event()
        self.connections = itertools.count(seed * 1_000_000)
        self.threads = [
            threading.Thread(target=self.run, args=(f"p{i}", seed * 1000 + i), daemon=True) for i in range(clients)
        ]

    def __enter__(self) -> Pipelines:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.finish()

    def finish(self) -> None:
        self.over.set()
        for thread in self.threads:
            thread.join(self.answer_s[1] + HANG_S)
        assert not any(thread.is_alive() for thread in self.threads), "a client never got an answer"
        if self.errors:
            raise self.errors[0]

    def wait_for_answers(self, count: int) -> None:
        """Wait for `count` more commands to complete."""
        goal = self.answered + count
        wait_until(lambda: self.answered >= goal, f"{count} commands are answered")

    def run(self, name: str, seed: int) -> None:
        try:
            self.work(name, random.Random(seed))
        except BaseException as error:  # noqa: BLE001 - re-raised by finish
            self.errors.append(error)

    def work(self, name: str, source: random.Random) -> None:
        wire: Wire | None = None
        connection = turn = 0
        for number in itertools.count():
            if self.over.is_set():
                break
            if wire is None:
                try:
                    wire = Wire(source.choice(self.ports()), source.uniform(*self.answer_s))
                except OSError:
                    self.over.wait(PAUSE_S)
                    continue
                connection = next(self.connections)
            # Most keys are private to one client; the rest are shared by two.
            own = name if source.random() < 0.8 else f"shared-{int(name[1:]) // 2}"
            key = f"pipeline/{own}/{number // KEY_LASTS}"
            words = [
                [command, key, *(argument.format(job=f"{name}.{number}") for argument in arguments)]
                for command, *arguments in source.choice(SHAPES)
            ]
            if self.ask(wire, connection, turn, words):
                self.last_answered_ns[name] = time.monotonic_ns()
            else:
                wire.close()
                wire = None
                self.over.wait(PAUSE_S)
            turn += len(words)
        if wire is not None:
            wire.close()

    def ask(self, wire: Wire, connection: int, turn: int, words: list[list[str]]) -> bool:
        """Send the commands at once and record each result. Returns whether all were answered."""
        call_ns = time.monotonic_ns()
        replies: list[tuple[Any, int]] = []
        try:
            wire.send(b"".join(encode(*one) for one in words))
            for _ in words:
                replies.append((wire.reply(), time.monotonic_ns()))  # noqa: PERF401 - keep earlier replies on error
        except TimeoutError:
            self.too_slow.append(f"connection {connection} turn {turn + len(replies)}: {words[len(replies)]}")
        except OSError, EOFError:
            pass
        for at, one in enumerate(words):
            reply, ret_ns = replies[at] if at < len(replies) else (None, None)
            if isinstance(reply, Error) and bytes(reply).startswith(REFUSED):
                self.refused += 1
                continue
            if isinstance(reply, Error) and bytes(reply).startswith(b"UNKNOWN"):
                ret_ns = None
            if ret_ns is None and one[0] in READS:
                continue
            self.answered += ret_ns is not None
            self.history.append(told(connection, turn + at, one, plain(reply), call_ns, ret_ns))
        return len(replies) == len(words)


def told(connection: int, turn: int, words: list[str], answer: Any, call_ns: int, ret_ns: int | None) -> Asked:
    """Build a history record. `ret_ns` is None if the command got no reply."""
    return Asked(
        client=connection,
        data=json.dumps(words).encode(),
        answer=None if ret_ns is None else json.dumps(answer).encode(),
        call_ns=call_ns,
        ret_ns=ret_ns,
        place=(ret_ns or 1 << 62, False),
        turn=turn,
    )


def check_pipelines(history: list[Asked]) -> str | None:
    """Describe what is wrong with the answers, or return None."""
    stuck = explain_history(history, OneKey())
    if stuck is None:
        return None
    key = OneKey().partition(stuck.operation.data)
    near = [one for one in history if OneKey().partition(one.data) == key]
    near.sort(key=lambda one: one.call_ns)
    at = near.index(stuck.operation)
    lines = [
        f"connection {one.client} turn {one.turn}: {one.data.decode()} -> "
        f"{'unknown' if one.answer is None else one.answer.decode()}"
        for one in near[max(0, at - 8) : at + 5]
    ]
    said = (stuck.operation.answer or b"").decode()
    what = "undecided: no order was found in time" if stuck.gave_up else "no order gives these answers"
    return f"{what}; {stuck.operation.data.decode()} was answered {said}\n" + "\n".join(lines)
