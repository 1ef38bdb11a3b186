"""`HolderListener`: the holder's end of `member.sock`. It gets its connections from `_host/attached/greeter.pyx`."""

import contextlib
import select
import socket

from tenure._host.attached.greeter import Greeter
from tenure._process.fork_gate import get_logger
from tenure._shared.descriptors import hang_up, private, private_pair
from tenure._shared.messages import receive_descriptors
lazy from tenure._host.attached.exporter import Exporter
lazy from tenure._shared.directory import SharedDirectory

logger = get_logger("tenure.sharing")


class HolderListener:
    """Listens on `member.sock` until closed. Except for `wake`, only the holder's accept thread may use it."""

    def __init__(
        self, directory: SharedDirectory, channel_listener: socket.socket, exporter: Exporter | None, handshake: bytes
    ) -> None:
        """Start listening. The compiled `Greeter` uses the last three arguments to answer handshakes."""
        self._directory = directory
        self._greeter_arguments = (channel_listener.fileno(), exporter, handshake)
        with contextlib.ExitStack() as stack:
            self._arrivals, self._from_greeter = map(stack.enter_context, private_pair(socket.SOCK_DGRAM))
            stack.callback(directory.remove_socket)
            self._listening = self._listen()
            self._resources = stack.pop_all()

    def _listen(self) -> contextlib.ExitStack:
        with contextlib.ExitStack() as stack:
            listener = stack.enter_context(private(lambda: socket.socket(socket.AF_UNIX)))
            listener.setblocking(False)
            self._directory.listen(listener)
            stack.callback(Greeter(listener.fileno(), self._from_greeter.fileno(), *self._greeter_arguments).close)
            return stack.pop_all()

    def wait(self, wait_ms: int) -> bool:
        """Wait for a connection or a call to `wake`. Returns False on timeout."""
        arrivals = select.poll()
        arrivals.register(self._arrivals, select.POLLIN)
        return bool(arrivals.poll(wait_ms))

    def accept(self) -> socket.socket:
        """Accept the pending connection after `wait` has returned True."""
        _, (descriptor,) = receive_descriptors(self._arrivals)
        return private(lambda: socket.socket(fileno=descriptor.detach()))

    def restore_socket(self) -> None:
        """Recreate the socket if its file was removed. The old socket cannot be bound again."""
        if not self._directory.has_socket():
            try:
                former, self._listening = self._listening, self._listen()
            except FileNotFoundError:  # the whole directory was removed, which the member reports
                return
            former.close()
            logger.warning("the socket in %s was removed, and has been recreated", self._directory.path)

    def wake(self) -> None:
        """Make the current and all future calls to `wait` return."""
        hang_up(self._arrivals)

    def close(self) -> None:
        """Stop listening and remove the socket file. Idempotent."""
        with self._resources:
            self._listening.close()
