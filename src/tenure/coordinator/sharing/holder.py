"""`Holder`: runs the member of a shared store, and serves `member.sock`.

Each connection has a thread and carries one request. After `attach` it stays open for as long as both processes use the
store, so that each notices the other's end. Writes and fences never pass through here.
"""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import os
import select
import socket
import threading
import time
from typing import TYPE_CHECKING, Any, cast

from tenure._forks import this_process
from tenure._host.exporter import Exporter
from tenure._host.local_front import LocalFrontEnd
from tenure._version import __version__
from tenure.coordinator.arguments import MemberArguments
from tenure.coordinator.member_engine import open_engine
from tenure.coordinator.sharing.descriptors import hang_up, private, private_descriptors, private_pair
from tenure.coordinator.sharing.messages import PROTOCOL, receive, send
from tenure.engine.protocol import Status
from tenure.errors import Closed, DirectoryLocked, InvalidArgument, TenureError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure._store.machine import KeyValueMachine
    from tenure.coordinator.sharing.descriptors import Descriptor
    from tenure.coordinator.sharing.directory import SharedDirectory
    from tenure.engine.front_ends import HostFacts
    from tenure.engine.native import NativeEngine

__all__ = ["ENGINE_CHANGES", "ENGINE_QUERIES", "ENGINE_VALUES", "Holder"]

logger = logging.getLogger("tenure.sharing")

# What attached processes may use of the engine.
ENGINE_VALUES = {"applied_index", "cluster", "directory", "leader", "member_id", "port", "redis_address", "state"}
ENGINE_QUERIES = {"configuration", "peers", "status", "take_snapshot", "verify_leader", "wait_for_leader"}
ENGINE_CHANGES = {
    "add_learner",
    "add_voter",
    "change_members",
    "demote",
    "promote",
    "remove",
    "replace",
    "transfer_leadership",
}

RELEASE_S = 0.5  # a dying holder may lose its claim a moment before its lock on the data
RETRY_S = 0.02
SOCKET_CHECK_MS = 1000


def new_listener() -> socket.socket:
    listener = private(lambda: socket.socket(socket.AF_UNIX))
    listener.setblocking(False)
    return listener


class Holder:
    """The member, in the process that has the claim on its directory."""

    def __init__(self, directory: SharedDirectory, claim: Descriptor, arguments: Mapping[str, Any]) -> None:
        """Open the member, and own `claim`."""
        self._directory = directory
        self._arguments = arguments
        self._pid = os.getpid()
        self._here = this_process().here
        self._closing = False
        self._exporter: Exporter | None = None
        self._not_exported = ""  # the reason
        self._connections: dict[socket.socket, threading.Thread] = {}
        with contextlib.ExitStack() as stack:
            stack.callback(claim.close)
            self._door, self._inside = map(stack.enter_context, private_pair(socket.SOCK_DGRAM))
            self._listener = new_listener()
            stack.callback(lambda: self._listener.close())  # noqa: PLW0108 - it may have been replaced by then
            given = MemberArguments.from_plain(arguments)
            self.engine = self._open(given)
            stack.callback(self.engine.close, graceful=False)
            self._endpoints = stack.enter_context(contextlib.ExitStack())
            if given.admin is not None:
                from tenure.coordinator.coordinator import Coordinator
                from tenure.coordinator.member_store import start_admin

                self._endpoints.enter_context(start_admin(self.engine, Coordinator(self.engine), given))
            stack.callback(directory.remove_socket)
            directory.listen(self._listener)
            self._acceptor = threading.Thread(target=self._accept, name="tenure-holder", daemon=True)
            self._acceptor.start()
            self._resources = stack.pop_all()

    def _open(self, arguments: MemberArguments) -> NativeEngine:
        deadline = time.monotonic() + RELEASE_S
        while True:
            try:
                return open_engine(
                    self._directory.path, arguments, [lambda _: LocalFrontEnd(self._inside.fileno()), self._export]
                )
            except DirectoryLocked:
                if time.monotonic() > deadline:
                    raise
            time.sleep(RETRY_S)

    def _export(self, facts: HostFacts) -> Exporter | None:
        try:
            self._exporter = Exporter(cast("KeyValueMachine", facts.state_machine))
        except OSError as error:
            self._exporter, self._not_exported = None, f"the holder cannot share it: {error}"
        return self._exporter

    def _accept(self) -> None:
        while True:
            arrivals = select.poll()
            arrivals.register(self._listener, select.POLLIN)
            has_arrival = bool(arrivals.poll(SOCKET_CHECK_MS))
            if self._closing or not self._here[0]:  # a greenlet survives a fork
                return
            try:
                if has_arrival:
                    self.serve(private(lambda: self._listener.accept()[0]))
                elif not self._directory.has_socket():
                    self._listen_again()
            except OSError:  # out of descriptors, or the directory is gone too
                time.sleep(RETRY_S)

    def _listen_again(self) -> None:
        """A socket can be bound only once, so a new one takes the place of the one that has lost its file."""
        listener = new_listener()
        try:
            self._directory.listen(listener)
            self._listener, listener = listener, self._listener
        finally:
            listener.close()
        logger.warning("the socket in %s was removed, and has been made again", self._directory.path)

    def serve(self, connection: socket.socket) -> None:
        """Serve a connection in a new thread."""
        connection.setblocking(True)
        thread = threading.Thread(target=self._serve, args=(connection,), name="tenure-attached", daemon=True)
        self._connections[connection] = thread
        try:
            thread.start()
        except RuntimeError:  # out of threads: the other process tries again
            self._forget(connection)

    def _serve(self, connection: socket.socket) -> None:
        try:
            with contextlib.suppress(OSError):  # the other process has gone
                try:
                    (name, arguments, named), _ = receive(connection)
                    if name == "attach":
                        self._welcome(connection, takes_records=named.get("takes_records", True))
                        connection.recv(1)
                    else:
                        send(connection, self._answer(name, arguments, named))
                except TenureError as error:
                    send(connection, error)
        finally:
            self._forget(connection)

    def _welcome(self, connection: socket.socket, *, takes_records: bool) -> None:
        config = self.engine.config
        welcome = {
            "protocol": PROTOCOL,
            "version": __version__,
            "pid": self._pid,
            "arguments": self._arguments,
            "call_timeout_s": config.call_timeout_s,
            "shutdown_timeout_s": config.shutdown_timeout_s,
            "max_unit_bytes": config.options()["max_unit_bytes"],
            "max_frame_bytes": config.max_frame_bytes,
            "not_exported": self._not_exported,
        }
        memory = []
        if self._exporter is not None:
            try:
                memory = private_descriptors(self._exporter.admit)
            except Closed as error:  # the process still attaches, so that its calls learn why the member has failed
                welcome["not_exported"] = str(error)
            except OSError as error:
                welcome["not_exported"] = f"the holder cannot share it: {error}"
        try:
            send(connection, welcome, [self._door.fileno(), *(one.fileno() for one in memory)])
        finally:
            for one in memory:
                one.close()

    def _answer(self, name: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        machine = cast("KeyValueMachine", self.engine.state_machine)
        if name == "state_hash":
            return machine.state_hash
        if name == "obstacle":
            return self.engine._calls.because()
        if name == "date_ms":
            return machine.date_ms()
        if name in ENGINE_VALUES:
            return getattr(self.engine, name)
        if name not in ENGINE_QUERIES | ENGINE_CHANGES:
            raise InvalidArgument(f"process {self._pid} runs a version of tenure that does not know {name}")
        try:
            result = getattr(self.engine, name)(*arguments, **named)
        except (TypeError, ValueError, AttributeError) as error:
            raise error if isinstance(error, TenureError) else InvalidArgument(f"{name}: {error}") from None
        return dataclasses.replace(result, counters=dict(result.counters)) if isinstance(result, Status) else result

    def _forget(self, connection: socket.socket) -> None:
        self._connections.pop(connection, None)
        connection.close()

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """End the member, release the claim, and then tell the attached processes, one of which takes over."""
        self._closing = True
        hang_up(self._listener)
        self._acceptor.join()
        try:
            with self._resources:
                self._endpoints.close()
                self.engine.close(graceful=graceful, timeout=timeout)
        finally:
            for connection, thread in self._connections.copy().items():
                hang_up(connection)
                thread.join()
