"""A member that exports its store, a reader, and remote-controlled processes that run either."""

import ctypes
import gc
import os
import pickle
import socket
import sys
from pathlib import Path

from tests.harness.local_cluster import LocalCluster
from tests.harness.processes import Process
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.clock import now_ns
from tenure._host.attached.exporter import Exporter
from tenure._store.views.attached import Reader
from tenure._store.views.watching import Interest
from tenure.errors import ForkedProcess

ROOT = Path(__file__).parents[3]
MODULE = "tests.integration.mapping.actors"
KEYS = [b"key:%04d" % number for number in range(1000)]


def value_of(key, number, size):
    return (b"%d %b " % (number, key)).ljust(size, b"%d" % (number % 10))


def round_of(values):
    """Return the round that wrote these values, checking that they are intact and consistent."""
    number, size = int(values[0].split()[0]), len(values[0])
    assert values[: len(KEYS)] == [value_of(key, number, size) for key in KEYS]
    assert values[len(KEYS) :] == values[: -len(KEYS)]
    return number


def in_child(function, *, handlers):
    """The exit status of a forked child that calls `function`. `_Fork` runs no fork handlers."""
    pid = os.fork() if handlers else ctypes.PyDLL(None)._Fork()
    if pid == 0:
        status = 1
        try:
            function()
            status = 0
        finally:
            os._exit(status)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def assert_nothing_inherited(read):
    assert "memfd:tenure-" not in Path("/proc/self/maps").read_text()
    try:
        read()
    except ForkedProcess:
        return
    raise AssertionError("a child has read its parent's store")


def exporting(exporters):
    """Return front ends that export each store, recorded in `exporters` by member id."""
    return [lambda facts: exporters.setdefault(facts.member_id, Exporter(facts.state_machine))]


class Member:
    """A single-member group."""

    def __init__(self, directory, config=STABLE):
        exporters = {}
        self.cluster = LocalCluster(1, directory=directory, config=config, front_ends=exporting(exporters))
        self.engine, self.machine, self.store = (
            self.cluster.engines[1],
            self.cluster.machines[1],
            self.cluster.stores[1],
        )
        self.exporter = exporters[1]

    def admit(self):
        return self.exporter.admit()

    def write_round(self, number, size=30):
        self.store.set_many({key: value_of(key, number, size) for key in KEYS})

    def fork(self, handlers):
        return in_child(lambda: assert_nothing_inherited(self.machine.count), handlers=handlers)

    def close(self):
        self.cluster.close()

    def free(self):
        """Close the member, drop all references to its store, and wait until it is unmapped."""
        self.close()
        vars(self).clear()

        def is_unmapped():
            gc.collect()
            return "memfd:tenure-store" not in Path("/proc/self/maps").read_text()

        return wait_until(is_unmapped)


def open_reader(asked_ns, *descriptors):
    try:
        return Reader(*descriptors, asked_ns)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def attach(member):
    """Attach a local reader to an `Exporter`, a `Member` or a member's `Actor`."""
    return open_reader(now_ns(), *member.admit())


class Attached:
    def now_ns(self):
        return now_ns()

    def attach(self, asked_ns, *descriptors):
        self.reader = open_reader(asked_ns, *descriptors)

    def hold(self):
        self.held = self.reader.hold()

    def held_round(self):
        return round_of([self.held.get(key) for key in KEYS])

    def read_until_round(self, last):
        """Read continuously, so that a pin is held most of the time."""
        keys, seen = KEYS * 10, 0
        while seen < last:
            before, seen = seen, round_of(self.reader.get_many(keys))
            assert seen >= before

    def read_repeatedly(self, key, times):
        return set(self.reader.get_many([key] * times))

    def wait_applied(self, index):
        return self.reader.wait_applied(index, 10 * HANG_S)

    def await_change(self):
        interest = Interest(self.reader)
        return interest.wait(interest.round, 10 * HANG_S)

    def fork(self, handlers):
        def child():
            assert self.reader.try_lease_read() is None
            assert not self.reader.alive
            assert_nothing_inherited(lambda: self.reader.get(KEYS[0]))
            assert_nothing_inherited(self.held_round)
            vars(self).clear()

        return in_child(child, handlers=handlers)


class Actor:
    """A proxy for a `Member` or `Attached` in a subprocess."""

    def __init__(self, role, *arguments, under=()):
        self.socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.socket.settimeout(HANG_S)
        with theirs:
            self.process = Process([*under, sys.executable, "-m", MODULE], stdin=theirs, cwd=ROOT)
        self.begin(role.__name__, *arguments)

    def begin(self, name, *arguments, descriptors=()):
        socket.send_fds(self.socket, [pickle.dumps((name, arguments))], descriptors)

    def result(self):
        data, descriptors, *_ = socket.recv_fds(self.socket, 1 << 16, 2)
        assert data, f"the process has ended with status {self.process.wait()}"
        answer = pickle.loads(data)
        if isinstance(answer, Exception):
            raise answer
        return descriptors or answer

    def __getattr__(self, name):
        return lambda *arguments: self.begin(name, *arguments) or self.result()

    def attach_to(self, member):
        asked_ns = self.now_ns()
        descriptors = member.admit()
        self.begin("attach", asked_ns, descriptors=descriptors)
        for descriptor in descriptors:
            os.close(descriptor)
        self.result()
        return self

    def stop(self):
        self.process.freeze()

    def resume(self):
        self.process.resume()

    def kill(self):
        self.process.end()
        self.socket.close()


def serve(connection):
    role, arguments = pickle.loads(connection.recv(1 << 16))
    actor = globals()[role](*arguments)
    while (message := socket.recv_fds(connection, 1 << 16, 2))[0]:
        name, arguments = pickle.loads(message[0])
        descriptors = ()
        try:
            answer = getattr(actor, name)(*arguments, *message[1])
            descriptors = answer if name == "admit" else ()
        except Exception as error:  # noqa: BLE001 - the test raises it
            answer = error
        socket.send_fds(connection, [pickle.dumps(answer)], descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


if __name__ == "__main__":
    serve(socket.socket(fileno=0))
