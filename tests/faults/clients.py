"""Clients of a cluster under test, and the history (`Book`) in which they record requests and answers.

Clients never retry. A successful operation is recorded as `ok` and a definite rejection as `fail`. Everything else is
`unknown`, because it may still take effect. An unanswered read is `fail`, because it has no effect. `Load` runs
several clients in threads. Each has its own RNG, so the seed determines the requests but not how they interleave.

Every other client is `impatient`: it sticks to one random member and uses a timeout shorter than an election. It calls
both the engine and the public store API, and cancels some of its asyncio calls. Its calls therefore return while there
is no leader, and even then a rejected write must never take effect.
"""

import random
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.harness.member_connection import Connection, NoAnswerError
from tests.harness.waiting import HANG_S, wait_until
lazy from tests.harness.process_cluster import ProcessCluster

from tenure.sim.history import HistoryWriter, Operation

CALL_S = 5.0  # call timeout, unless the client is `impatient`
IDLE_S = 0.02
IMPATIENCE_S = (0.05, 0.9)  # an election takes 1 to 2 s


class Book:
    """The history of a test, kept in a file and in memory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.writer = HistoryWriter(path)
        self.operations: list[Operation] = []

    def write(self, operation: Operation) -> None:
        self.writer.write(operation)
        self.operations.append(operation)

    def close(self) -> None:
        self.writer.close()

    def note(
        self, client: str, op: str, key: str, value: Any, call_ns: int, answer: dict[str, Any] | None
    ) -> dict[str, Any] | None:
        """Record an operation and its answer. None means that there was no answer."""
        ret_ns = time.monotonic_ns()
        status = "unknown" if answer is None else answer["status"]
        if op == "get" and status == "unknown":
            status = "fail"
        out = answer.get("out") if answer is not None and status == "ok" else None
        if isinstance(value, list):
            value = tuple(value)
        self.write(Operation(client, op, key, value, out, call_ns, ret_ns if status == "ok" else None, status))
        return answer

    def run(
        self,
        connection: Connection,
        client: str,
        op: str,
        key: str,
        value: Any = None,
        *,
        timeout_s: float = 2 * HANG_S,
        **more: Any,
    ) -> dict[str, Any] | None:
        """Send a request and record it. If there was no answer, raise NoAnswerError after recording it."""
        call_ns = time.monotonic_ns()
        try:
            answer = connection.ask(timeout_s, op=op, key=key, value=value, **more)
        except NoAnswerError:
            self.note(client, op, key, value, call_ns, None)
            raise
        return self.note(client, op, key, value, call_ns, answer)

    def insist(
        self,
        cluster: ProcessCluster,
        client: str,
        op: str,
        key: str,
        value: Any = None,
        *,
        among: tuple[int, ...] | None = None,
        **more: Any,
    ) -> int:
        """Retry a request on the leader until it succeeds, recording each attempt. Returns the leader's id."""

        def attempt() -> int | None:
            with cluster.connect(leader := cluster.leader_id(among=among)) as connection:
                answer = self.run(connection, client, op, key, value, **more)
            return leader if answer["status"] == "ok" else None

        return wait_until(attempt, f"{op} {key} succeeds")


@dataclass
class Client:
    """A client that sends requests to the presumed leader and switches members on an error."""

    name: str
    cluster: ProcessCluster
    book: Book
    seed: int
    pause_s: float = 0.005
    answer_s: float = 1.5  # switch members after this long, so a paused member cannot block all clients
    shared_keys: int = 4
    counters: int = 2
    value_bytes: int = 0
    targets: tuple[int, ...] = ()
    impatient: bool = False
    keys_last_s: float = 0.0  # key rotation interval, to keep the checker's search short; 0 disables it
    stop: threading.Event = field(default_factory=threading.Event)
    gate: threading.Event = field(default_factory=threading.Event)  # while clear, no new requests are sent
    waiting: threading.Event = field(default_factory=threading.Event)  # set while paused with no request pending
    acknowledged: list[tuple[int, int]] = field(default_factory=list)  # (call_ns, ret_ns) of writes
    codes: dict[str, int] = field(default_factory=dict)
    slowest_ns: int = 0
    error: BaseException | None = None

    def run(self) -> None:
        try:
            self.work()
        except BaseException as error:  # noqa: BLE001 - re-raised by Load.finish
            self.error = error

    def work(self) -> None:
        source = random.Random(self.seed)
        seen: dict[str, str | None] = {}
        target = source.choice(self.whom())
        connection: Connection | None = None
        number = 0
        while not self.stop.is_set():
            if not self.gate.is_set():
                self.waiting.set()
                self.gate.wait(IDLE_S)
                continue
            self.waiting.clear()
            if connection is None:
                try:
                    connection = Connection(self.cluster.port(target))
                except NoAnswerError:
                    target = source.choice(self.whom())
                    self.stop.wait(IDLE_S)
                    continue
            number += 1
            op, key, value = self.choose(source, number, seen)
            how = self.how(source)
            began_ns = time.monotonic_ns()
            try:
                answer = self.book.run(connection, self.name, op, key, value, timeout_s=self.answer_s, **how)
            except NoAnswerError:
                self.count("no_answer")
                connection.close()
                connection = None
                target = source.choice(self.whom())
                continue
            finally:
                self.slowest_ns = max(self.slowest_ns, time.monotonic_ns() - began_ns)
            assert answer is not None
            if answer["status"] == "ok":
                self.learn(op, key, value, answer["out"], seen)
                if op != "get":
                    self.acknowledged.append((began_ns, time.monotonic_ns()))
            else:
                self.count(answer["code"])
                hint = answer.get("leader")
                if not self.impatient or answer["code"] != "timeout":
                    connection.close()
                    connection = None
                    target = hint if hint in self.whom() and not self.impatient else source.choice(self.whom())
                self.stop.wait(IDLE_S)
            self.stop.wait(self.pause_s)
        if connection is not None:
            connection.close()

    def whom(self) -> tuple[int, ...]:
        """Return the ids of the members that this client may currently contact."""
        return self.targets or tuple(self.cluster.members)

    def how(self, source: random.Random) -> dict[str, Any]:
        """Choose the API and the timeout for the next call."""
        if not self.impatient:
            return {"timeout": CALL_S}
        timeout = source.uniform(*IMPATIENCE_S)
        kind = source.random()
        if kind < 0.3:
            return {"timeout": timeout}
        if kind < 0.9:
            return {"timeout": timeout, "through": "store"}
        return {"timeout": timeout, "through": "store", "give_up_s": source.choice([0.001, 0.01])}

    def count(self, code: str) -> None:
        self.codes[code] = self.codes.get(code, 0) + 1

    def choose(self, source: random.Random, number: int, seen: dict[str, str | None]) -> tuple[str, str, Any]:
        text = f"{self.name}-{number}" + "." * self.value_bytes
        epoch = f"{int(time.monotonic() / self.keys_last_s)}/" if self.keys_last_s else ""
        key = f"{epoch}k{source.randrange(self.shared_keys)}"
        counter = f"{epoch}n{source.randrange(self.counters)}"
        kind = source.random()
        if kind < 0.25:
            return "set", f"own/{self.name}/{number}", text
        if kind < 0.40:
            return "set", key, text
        if kind < 0.50:
            return "cas", key, [seen.get(key), text]
        if kind < 0.55:
            return "del", key, None
        if kind < 0.70:
            return "incr", counter, 1 + source.randrange(3)
        return "get", key if kind < 0.95 else counter, None

    @staticmethod
    def learn(op: str, key: str, value: Any, out: Any, seen: dict[str, str | None]) -> None:
        if op == "get":
            seen[key] = out
        elif op == "set":
            seen[key] = value
        elif op == "del":
            seen[key] = None
        elif op == "cas" and out:
            seen[key] = value[1]


class Load:
    """Runs several clients concurrently for the duration of a `with` block."""

    def __init__(
        self, cluster: ProcessCluster, book: Book, *, clients: int, seed: int, impatient: int = 2, **settings: Any
    ) -> None:
        """Every `impatient`-th client uses short timeouts (0 for none). `settings` go to each `Client`."""
        self.book = book
        self.clients = [
            Client(
                f"c{i}",
                cluster,
                book,
                seed * 1000 + i,
                impatient=impatient > 0 and i % impatient == impatient - 1,
                **settings,
            )
            for i in range(clients)
        ]
        self.threads = [threading.Thread(target=client.run, daemon=True, name=client.name) for client in self.clients]

    def __enter__(self) -> Load:
        self.go_on()
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.finish()

    def finish(self) -> None:
        """Stop, and wait for the outstanding answers."""
        for client in self.clients:
            client.stop.set()
        for thread in self.threads:
            thread.join(2 * HANG_S)
        assert not any(thread.is_alive() for thread in self.threads), "a client never got an answer"
        for client in self.clients:
            if client.error is not None:
                raise client.error

    def hush(self) -> None:
        """Send no new requests, and wait until all pending ones are answered."""
        for client in self.clients:
            client.waiting.clear()
            client.gate.clear()
        for client in self.clients:
            assert client.waiting.wait(HANG_S), "a client never got an answer"

    def go_on(self) -> None:
        """Resume sending requests."""
        for client in self.clients:
            client.gate.set()

    def acknowledged(self) -> list[tuple[int, int]]:
        """Return (call_ns, ret_ns) for every acknowledged write so far, sorted by ret_ns."""
        return sorted((pair for client in self.clients for pair in list(client.acknowledged)), key=lambda pair: pair[1])

    def codes(self) -> dict[str, int]:
        """Return how often each error code occurred."""
        together: dict[str, int] = {}
        for client in self.clients:
            for code, count in client.codes.items():
                together[code] = together.get(code, 0) + count
        return together

    def wait_for_writes(self, count: int) -> None:
        """Wait for `count` more acknowledged writes. Times out only if progress stops."""

        def written() -> int:
            return sum(len(client.acknowledged) for client in self.clients)

        goal = written() + count
        while (before := written()) < goal:
            wait_until(lambda before=before: written() > before, f"a write succeeds; refusals so far: {self.codes()}")
