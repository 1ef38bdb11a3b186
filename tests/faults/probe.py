"""A client that polls one member with lease reads during faults, and records each result."""

import threading
import time
from dataclasses import dataclass

from tests.harness.member_connection import Connection, NoAnswerError
from tests.harness.waiting import HANG_S
lazy from tests.faults.clients import Book


@dataclass(frozen=True)
class Read:
    """The result of one lease-only read."""

    call_ns: int
    served: bool
    out: str | None
    term: int | None  # the member's term just after it served the read


class LeaseProbe:
    """Sends a few hundred lease-only reads per second to one member during a `with` block."""

    def __init__(self, book: Book, port: int, key: str, *, name: str = "lease-probe", every_s: float = 0.004) -> None:
        self.book = book
        self.port = port
        self.key = key
        self.name = name
        self.every_s = every_s
        self.reads: list[Read] = []
        self.over = threading.Event()
        self.error: BaseException | None = None
        self.thread = threading.Thread(target=self.run, daemon=True, name=name)

    def run(self) -> None:
        try:
            self.work()
        except BaseException as error:  # noqa: BLE001 - re-raised by __exit__
            self.error = error

    def work(self) -> None:
        connection: Connection | None = None
        while not self.over.wait(self.every_s):
            call_ns = time.monotonic_ns()
            try:
                connection = connection or Connection(self.port)
                answer = self.book.run(connection, self.name, "get", self.key, mode="lease_only", with_term=True)
            except NoAnswerError:
                if connection is not None:
                    connection.close()
                connection = None
                continue
            assert answer is not None
            served = answer["status"] == "ok"
            self.reads.append(Read(call_ns, served, answer.get("out"), answer.get("term")))
        if connection is not None:
            connection.close()

    def between(self, begin_ns: int, end_ns: int) -> list[Read]:
        return [one for one in list(self.reads) if begin_ns <= one.call_ns < end_ns]

    def served_since(self, begin_ns: int = 0) -> int:
        """Count the successful reads sent since `begin_ns`."""
        return sum(one.served for one in self.between(begin_ns, time.monotonic_ns()))

    def __enter__(self) -> LeaseProbe:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.over.set()
        self.thread.join(HANG_S)
        assert not self.thread.is_alive(), "the probe never got an answer"
        if self.error is not None:
            raise self.error
