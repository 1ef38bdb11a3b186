"""One member with a state machine written in Python, as a process of its own; see `test_python_machines.py`.

While it leads it keeps writing names, some of which the machine refuses and some of which make it raise. Each line of
standard output says what became of one of them. A line on standard input ends the writing; that one, and each that
follows, is answered with what the machine holds.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading

from tenure.config import Config
from tenure.engine import NativeEngine, State
from tenure.errors import CommandFailed, OutcomeUnknown, Refused, TenureError


class Names:
    """A set of names. `-NAME` is refused; `!NAME` is added, and then the machine raises."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def apply(self, batch):
        return [self.one(command.data.decode()) for command in batch]

    def one(self, name: str) -> None:
        if name.startswith("-"):
            raise Refused(name)
        self.names.append(name)
        if name.startswith("!"):
            raise ZeroDivisionError(name)

    def snapshot(self):
        return (name.encode() for name in self.names)

    def restore(self, pieces):
        self.names = [piece.decode() for piece in pieces]


def say(what: str, name: object) -> None:
    print(json.dumps([what, name]), flush=True)


async def write(engine: NativeEngine, name: str) -> None:
    try:
        await engine.aio.propose(name.encode(), timeout=10)
        say("applied", name)
    except CommandFailed:
        say("failed", name)
    except OutcomeUnknown:
        say("unknown", name)
    except Refused as error:
        say("refused" if type(error) is Refused else "not taken", name)


async def run(engine: NativeEngine, incarnation: str, stopping: threading.Event) -> None:
    number = 0
    while not stopping.is_set():
        if engine.state is not State.LEADER:
            await asyncio.sleep(0.01)
            continue
        batch = []
        for _ in range(20):
            number += 1
            sign = "!" if number % 157 == 0 else "-" if number % 10 == 0 else "+"
            batch.append(write(engine, f"{sign}{incarnation}/{number}"))
        await asyncio.gather(*batch)


def main() -> None:
    folder, id, incarnation, *addresses = sys.argv[1:]
    machine = Names()
    engine = NativeEngine(
        machine,
        directory=folder,
        cluster_id=bytes(range(16)),
        member_id=int(id),
        members=dict(enumerate(addresses, 1)),
        config=Config(heartbeat_s=0.05, election_timeout_s=0.4, segment_bytes=4 << 20, snapshot_every=300),
    )
    stopping = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.readline(), stopping.set()), daemon=True).start()
    asyncio.run(run(engine, incarnation, stopping))
    while True:
        try:
            index = engine.linearizable_read(timeout=30)
        except TenureError as error:
            say("error", str(error))
            continue
        say("holds", [index, machine.names, dict(engine.status().counters)])
        if not sys.stdin.readline():
            break


if __name__ == "__main__":
    main()
