"""Measures how three members share one key that each keeps updating with `run`, at several distances.

Each member is a process with one task, behind a relay that delays its traffic. Member 1 leads. To compare with another
release, run this script with that release's Python.
"""

import asyncio
import contextlib
import multiprocessing
import tempfile
import threading
import time
lazy from multiprocessing.connection import Connection

import options

import tenure
from tenure.engine._opening import free_addresses

IDS = (1, 2, 3)
DELAYS_MS = (0, 2, 10)
MIN_SHARE, MAX_WAIT_S = 0.5, 1.0


class Relays:
    """Forwards connections to the members, and delays each direction by `delay_s`."""

    def __init__(self) -> None:
        self.delay_s = 0.0
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def address_for(self, target: str) -> str:
        host, port = target.rsplit(":", 1)

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                far_reader, far_writer = await asyncio.open_connection(host, port)
                await asyncio.gather(self._forward(reader, far_writer), self._forward(far_reader, writer))

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, host, 0), self._loop).result()
        return f"{host}:{server.sockets[0].getsockname()[1]}"

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 18):
                    chunks.put_nowait((time.monotonic() + self.delay_s, data))
            chunks.put_nowait((0, b""))

        receiving = asyncio.create_task(receive())
        while (chunk := await chunks.get())[1]:
            await asyncio.sleep(chunk[0] - time.monotonic())
            if not writer.is_closing():
                writer.write(chunk[1])
        writer.close()
        await receiving


async def update(store: tenure.Store, begin: float, end: float) -> tuple[int, float]:
    """Return the number of commits before `end`, and the duration of the longest call."""
    await asyncio.sleep(begin - time.monotonic())
    commits, longest_s = 0, 0.0
    while (began := time.monotonic()) < end:
        await store.aio.run(lambda transaction: transaction.increment("hot"))
        commits += time.monotonic() < end
        longest_s = max(longest_s, time.monotonic() - began)
    return commits, longest_s


def run_member(directory: str, id: int, listen: str, members: dict[int, str], orders: Connection) -> None:
    with tenure.open(f"{directory}/{id}", cluster="shop", member_id=id, members=members, listen=listen) as store:
        if store.engine.wait_for_leader() == id != 1:
            store.engine.transfer_leadership(1)
        store.set("hot", b"0")
        orders.send(None)
        for window in iter(orders.recv, None):
            orders.send(asyncio.run(update(store, *window)))


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--seconds", type=float, default=3.0, help="the duration of each measurement")
    seconds = options.parse(parser, seconds=0.3).seconds
    relays, addresses, context = Relays(), free_addresses(IDS), multiprocessing.get_context("spawn")
    members = {id: relays.address_for(address) for id, address in addresses.items()}
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        pipes = []
        for id in IDS:
            ours, theirs = context.Pipe()
            process = context.Process(target=run_member, args=(directory, id, addresses[id], members, theirs))
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(ours.send, None)
            pipes.append(ours)
        for pipe in pipes:
            pipe.recv()
        for delay_ms in DELAYS_MS:
            relays.delay_s, begin = delay_ms / 1000, time.monotonic() + 0.2
            for pipe in pipes:
                pipe.send((begin, begin + seconds))
            commits, waits_s = zip(*(pipe.recv() for pipe in pipes), strict=True)
            print(
                f"{delay_ms:2} ms: {sum(commits) / seconds:5.0f} commits a second, by member {commits}; "
                f"least / most {min(commits) / max(*commits, 1):.2f} (goal {MIN_SHARE}); "
                f"longest call {max(waits_s):.2f} s (goal {MAX_WAIT_S})"
            )


if __name__ == "__main__":
    main()
