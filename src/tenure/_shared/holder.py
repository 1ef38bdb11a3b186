"""`Holder`: runs the member of a shared store, and serves `member.sock`.

Each connection is served by its own thread and carries one request. After an `attach` request, the connection stays
open for as long as both processes use the store, so that each notices when the other exits. Writes and read fences
bypass this module; see `channels.py`.

A running member is never reconfigured. Instead, `Holder.hand_over` closes it and the next holder reopens it.
"""

import collections
import contextlib
import errno
import os
import socket
import threading
from typing import Any
lazy from collections.abc import Mapping

from tenure._core.reserve import must_refuse
from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import delaying_forks, get_logger
from tenure._process.forks import this_process
from tenure._process.restarts import Supervisor
from tenure._process.threads import daemon_thread
from tenure._shared.descriptors import hang_up, private_descriptors, private_pair
from tenure._shared.directory import have_all_reattached, new_generation
from tenure._shared.listener import HolderListener
from tenure._shared.messages import PROTOCOL, encode_frame, receive, send
from tenure._shared.release_on_death import DeathWatch
from tenure._shared.succession import Guest, Plan, choose_keeper_starters, next_plan, this_build
from tenure._shared.tenants import MemberTenant
from tenure._version import __version__
from tenure.engine._arguments import differences, known_fields
from tenure.errors import Closed, InvalidArgument, Refused, TenureError, Timeout
lazy from tenure._shared.descriptors import Descriptor
lazy from tenure._shared.directory import SharedDirectory
lazy from tenure._shared.tenants import Tenant

logger = get_logger("tenure.sharing")

WAITING_QUERIES = {"verify_leader", "wait_for_leader"}  # these can pile up during an outage

OLD_PROCESS_ERROR = "this process runs a release of tenure that is too old to share the store: upgrade it"
CHECK_INTERVAL_MS = 1000  # how often to check the socket file, and whether a hand-over is due


def open_tenant(directory: SharedDirectory, arguments: Mapping[str, Any], channel_listener: int) -> Tenant:
    if "postgresql" not in arguments:
        return MemberTenant(directory.path, arguments, channel_listener)
    with delaying_forks():
        from tenure._shared.postgresql.tenant import CopyTenant

    return CopyTenant(arguments, channel_listener)


class Holder:
    """Runs a shared member. The process must own the directory's holder lock.

    Attributes:
        tenant: runs the member, or the local copy of a PostgreSQL store.
        closing: whether shutdown has begun. Once this is set, no hand-over is started.
    """

    def __init__(self, directory: SharedDirectory, holder_lock: Descriptor, plan: Plan) -> None:
        """Open the member, taking ownership of `holder_lock`."""
        self.closing = False
        self._directory = directory
        self._holder_lock = holder_lock
        self._generation = new_generation()
        self._builds = {this_build()}
        self._pid = os.getpid()
        self._here = this_process().here
        self._changed = threading.Condition()  # guards `closing` and the next four attributes
        self._connections: dict[socket.socket, threading.Thread] = {}
        self._guests: dict[socket.socket, Guest] = {}
        self._leaving: list[socket.socket] = []  # connections whose process waits in `close` for the member to stop
        self._reason = ""  # why the member is being handed over
        self._closing_requests: collections.deque[bytes] = collections.deque()  # see `_end_sessions`
        self._close_lock = threading.Lock()
        self._has_ended = False
        try:
            self._start_with_plan(plan)
        except BaseException:
            holder_lock.close()
            raise

    def _start_with_plan(self, plan: Plan) -> None:
        try:
            self._start(Plan(plan.arguments, refusal=plan.refusal))
        except Exception as error:
            if plan.fallback is None:
                raise
            self._start(Plan(plan.fallback, refusal=(plan.arguments, plan.newest_ns, str(error))))
            logger.error(
                "the member of %s could not be opened with the requested arguments (%s) and is ignoring them: %s",
                self._directory.path,
                ", ".join(differences(plan.arguments, plan.fallback)),
                error,
            )

    def _start(self, running: Plan) -> None:
        self._running = running
        with contextlib.ExitStack() as stack:
            self._channel_listener, self._inside = map(stack.enter_context, private_pair(socket.SOCK_DGRAM))
            self.tenant = open_tenant(self._directory, running.arguments, self._inside.fileno())
            stack.callback(self.tenant.close, graceful=False)
            self._listener = HolderListener(
                self._directory, self._channel_listener, self.tenant.exporter, encode_frame(self._introduction())
            )
            stack.callback(self._listener.close)
            self._acceptor = daemon_thread("tenure-holder", self._accept)
            self._acceptor.start()
            self._resources = stack.pop_all()

    # ------------------------------------------------------------------------------------------------------ connections

    def _accept(self) -> None:
        supervisor = Supervisor(
            "serving the processes of a shared store", is_over=self._is_over, report=self.tenant.report_restart
        )
        supervisor.run(self._accept_and_check)

    def _is_over(self) -> bool:
        return self.closing or not self._here[0]  # under gevent, this "thread" also runs in forked children

    def _accept_and_check(self) -> None:
        checked = monotonic_s()
        while True:
            has_arrival = self._listener.wait(CHECK_INTERVAL_MS)
            if self._is_over():
                return
            if has_arrival:
                self.serve(self._listener.accept())
            if not has_arrival or monotonic_s() - checked > CHECK_INTERVAL_MS / 1000:
                checked = monotonic_s()
                self._reconsider()
                self._reopen_if_due()
                self._listener.restore_socket()

    def serve(self, connection: socket.socket) -> None:
        """Serve a connection in a new thread."""
        connection.setblocking(True)
        thread = daemon_thread("tenure-attached", self._serve, connection)
        self._connections[connection] = thread
        try:
            thread.start()
        except RuntimeError:  # out of threads: the other process tries again
            self._forget(connection)

    def _serve(self, connection: socket.socket) -> None:
        try:
            with contextlib.suppress(OSError):  # the other process disconnected
                try:
                    (name, arguments, named), _ = receive(connection)
                    if must_refuse(connection.fileno(), vital=name not in WAITING_QUERIES):
                        raise self._too_many_files_error()
                    if name == "attach" and "build" not in named:
                        raise Refused(OLD_PROCESS_ERROR)
                    if name == "attach":
                        self._serve_process(connection, Guest(**known_fields(Guest, named)))
                    else:
                        send(connection, self._answer(name, arguments, named))
                except TenureError as error:
                    send(connection, error)
        finally:
            self._forget(connection)
        if not self.closing:
            self._end_sessions()

    def _end_sessions(self) -> None:
        """Free the responses cached for detached processes. If this fails, the leader frees them in a few minutes."""
        with contextlib.suppress(IndexError, TenureError):
            while self._closing_requests:
                self.tenant.end_session(self._closing_requests.popleft())

    def _too_many_files_error(self) -> Closed:
        """Return the error for running out of descriptors. `Closed` makes the other process retry."""
        return Closed(
            f"process {self._pid}, which holds the member, has too many open files: raise its limit (ulimit -n)"
        )

    def _serve_process(self, connection: socket.socket, guest: Guest) -> None:
        """Serve a process until it detaches, tracking its store arguments and which locks to release on its death."""
        with self._changed:
            self._send_handshake(connection, guest)
            self._guests[connection] = guest
            self._changed.notify_all()
        self._reconsider()
        death = DeathWatch()
        try:
            while True:
                death.await_message(connection)
                message, descriptors = receive(connection)
                if isinstance(message, tuple):
                    death.note(message, descriptors)
                else:
                    guest.requests = message
                    self._reconsider()
        finally:
            if isinstance(self.tenant, MemberTenant):
                death.follow(self.tenant.release, lambda: self.closing or not self._here[0])

    def _introduction(self) -> dict[str, Any]:
        return {
            "protocol": PROTOCOL,
            "version": __version__,
            "pid": self._pid,
            "generation": self._generation,
            "arguments": self._running.arguments,
            "refusal": self._running.refusal,
            "not_exported": self.tenant.not_exported,
            **self.tenant.introduction(),
        }

    def _send_handshake(self, connection: socket.socket, guest: Guest) -> None:
        handshake = self._introduction()
        memory = []
        if (exporter := self.tenant.exporter) is not None:
            try:
                memory = private_descriptors(exporter.admit)
            except Closed:  # let the process attach anyway, so that its calls report why the member failed
                pass
            except OSError as error:
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    raise self._too_many_files_error() from error
                handshake["not_exported"] = f"the process that holds the member cannot share its memory: {error}"
        try:
            send(
                connection,
                handshake,
                [self._channel_listener.fileno(), *(descriptor.fileno() for descriptor in memory)],
            )
        finally:
            for descriptor in memory:
                descriptor.close()

    def _answer(self, name: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        if name == "state_hash":
            return self.tenant.machine.state_hash
        if name == "date_ms":
            return self.tenant.machine.date_ms()
        if (answer := self.tenant.answer(name, arguments, named)) is NotImplemented:
            raise InvalidArgument(f"process {self._pid} runs a version of tenure that does not support {name}")
        return answer

    def _forget(self, connection: socket.socket) -> None:
        if not self._here[0]:
            return
        with self._changed:
            self._connections.pop(connection, None)
            if (guest := self._guests.pop(connection, None)) is not None:
                self._closing_requests.append(guest.last_word)
                self._reconsider()
                if self._reason and not self._has_ended:
                    self._leaving.append(connection)
                    return
        connection.close()

    # --------------------------------------------------------------------------------------------------------- shutdown

    def _reconsider(self) -> None:
        with self._changed:
            requests = [request for guest in self._guests.values() for request in guest.requests]
            self.tenant.note_arguments([given for _, given in sorted(requests, key=lambda request: -request[0])])
            if not self.closing and (reason := self._reason_to_leave()):
                with contextlib.suppress(RuntimeError):  # out of threads; retry at the next check
                    self.hand_over(reason)

    def _reopen_if_due(self) -> None:
        if (cause := self.tenant.failure()) is not None:
            with contextlib.suppress(RuntimeError):  # out of threads; retry at the next check
                self.hand_over(f"it has failed ({cause})")

    def _reason_to_leave(self) -> str | None:
        if not self._candidates() or (plan := self._next_plan()) is None:
            return None
        names = ", ".join(differences(plan.arguments, self._running.arguments))
        return f"the attached processes have different arguments ({names})" if names else "a command had opened it"

    def _next_plan(self) -> Plan | None:
        """Return a plan to change the member's arguments, if a change is due.

        No plan is made until all processes have reattached, because any of them may still need the old arguments.
        """
        plan = next_plan(self._running, list(self._guests.values()))
        return plan if plan is not None and have_all_reattached(self._holder_lock, self._generation) else None

    def _candidates(self) -> list[Guest]:
        """Return the processes that could start the next keeper."""
        return [guest for guest in self._guests.values() if guest.takes_records]

    def hand_over(self, reason: str) -> None:
        """Close the member in the background, so that an attached process reopens it. Thread-safe.

        The stores stay open and attach to the next holder, as after any takeover. One process logs `reason`.

        Raises:
            RuntimeError: no thread could be started. The call had no effect.
        """
        with self._changed:
            if not self.closing:
                daemon_thread("tenure-hand-over", self._close_in_background).start()
                self.closing, self._reason = True, reason
                self._changed.notify_all()

    def _close_in_background(self) -> None:
        try:
            self.close()
        except Timeout:
            logger.exception("the member of %s did not stop in time", self._directory.path)

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """Close the member and release the holder lock, then disconnect the processes so that one takes over."""
        with self._changed:
            self.closing = True
        with self._close_lock:
            if self._has_ended:
                return
            self._listener.wake()
            self._acceptor.join()
            try:
                with contextlib.closing(self._holder_lock), self._resources:
                    self._listener.close()
                    self.tenant.close_endpoints()
                    if graceful:
                        self._end_sessions()
                    self.tenant.close(graceful=graceful, timeout=timeout)
                    self._send_farewell()
            finally:
                self._hang_up()

    def _send_farewell(self) -> None:
        """Send each process the takeover plan. If the message is lost, the next holder uses the old arguments."""
        with self._changed:
            plan, first = self._next_plan(), choose_keeper_starters(self._candidates(), self._builds)
            for connection, guest in self._guests.items():
                farewell = {
                    "plan": plan and plan.plain(),
                    "reason": self._reason,
                    "yields": bool(first) and not any(guest is starter for starter in first),
                }
                with contextlib.suppress(OSError):
                    send(connection, farewell, flags=socket.MSG_DONTWAIT)

    def _hang_up(self) -> None:
        with self._changed:
            self._has_ended = True
            serving = dict(self._connections)
        for connection in self._leaving:
            connection.close()
        for connection, thread in serving.items():
            hang_up(connection)
            thread.join()
