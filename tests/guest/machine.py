"""Runs a guest in QEMU, without KVM.

Booting is slow under emulation, so it is done once and saved. Each `Machine` after that starts from the saved memory.
"""

import contextlib
import json
import secrets
import shlex
import socket
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

from tests.guest.image import GUEST_IP
from tests.harness.processes import Process
from tests.harness.proxy import port_of
from tests.harness.waiting import HANG_S, wait_until

GUEST_HANG_S = 5 * HANG_S
HOST_IP = "10.0.2.100"  # where the guest finds the forwarded ports
KERNEL_OPTIONS = "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check cryptomgr.notests init_on_alloc=0"


class GuestError(Exception):
    """An exception raised in the guest agent. `kind` is its class name."""

    def __init__(self, kind: str, traceback: str) -> None:
        super().__init__(traceback)
        self.kind = kind


class Channel:
    """Exchanges lines of JSON with QEMU, which inherits `far_end`."""

    def __init__(self) -> None:
        near_end, self.far_end = socket.socketpair()
        with near_end:
            near_end.settimeout(GUEST_HANG_S)
            self._file = near_end.makefile("rwb")

    def send(self, message: object) -> None:
        self._file.write(json.dumps(message).encode() + b"\n")
        self._file.flush()

    def receive(self) -> dict[str, Any]:
        line = self._file.readline()
        assert line, "QEMU has exited"
        return json.loads(line)

    def close(self) -> None:
        with contextlib.suppress(BrokenPipeError):
            self._file.close()


class Machine:
    """A running QEMU. Leaving the `with` block kills it, which gives the guest no chance to write its caches."""

    def __init__(self, image: Path, disk: socket.socket | None = None, forwards: Sequence[str] = (), *options: str):
        self.agent, self._monitor = Channel(), Channel()
        inherited = [end for end in (self.agent.far_end, self._monitor.far_end, disk) if end]
        drive = f"driver=nbd,server.type=fd,server.str={disk.fileno()}" if disk else "driver=null-co"
        command = [
            "qemu-system-x86_64", "-nodefaults", "-no-reboot", "-display", "none",
            "-accel", "tcg", "-cpu", "Nehalem,+rdrand", "-m", "512",
            "-kernel", image / "kernel", "-initrd", image / "initramfs", "-append", KERNEL_OPTIONS,
            "-chardev", f"file,id=console,append=on,path={image / 'console.log'}", "-serial", "chardev:console",
            "-chardev", f"socket,id=agent,fd={self.agent.far_end.fileno()}", "-serial", "chardev:agent",
            "-chardev", f"socket,id=monitor,fd={self._monitor.far_end.fileno()}", "-mon", "monitor,mode=control",
            # With `restrict=on`, the guest can reach only the forwarded ports.
            "-netdev", ",".join(["user,id=network,restrict=on,ipv6=off", *forwards]),
            "-device", "virtio-net-pci,netdev=network,romfile=",
            "-blockdev", f"node-name=disk,{drive}",
            "-device", "virtio-blk-pci,drive=disk,write-cache=on,discard=off,write-zeroes=off",
            *options,
        ]  # fmt: skip
        self._process = Process(command, log=image / "console.log", pass_fds=[end.fileno() for end in inherited])
        for end in inherited:
            end.close()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self._monitor.receive()  # the greeting
            self.command("qmp_capabilities")
            on_failure.pop_all()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None:
            error.add_note(self._process.describe())
        self._process.end()
        self.agent.close()
        self._monitor.close()

    def command(self, name: str, arguments: dict[str, object] | None = None) -> Any:
        """Run a command in QEMU's monitor, and return its result."""
        self._monitor.send({"execute": name, "arguments": arguments or {}})
        while "event" in (reply := self._monitor.receive()):
            pass
        assert "return" in reply, reply
        return reply["return"]

    def call(self, method: str, *arguments: object) -> Any:
        """Call a method of the guest's `Agent`, and return its result."""
        self.agent.send([method, *arguments])
        reply = self.agent.receive()
        if "error" in reply:
            raise GuestError(reply["error"], reply["traceback"])
        return reply["result"]

    def pause(self) -> None:
        """Pause the guest's CPU and clocks."""
        self.command("stop")

    def resume(self) -> None:
        self.command("cont")

    def wait_for_status(self, status: str) -> None:
        wait_until(lambda: self.command("query-status")["status"] == status, status, timeout_s=GUEST_HANG_S)


def save_boot(image: Path) -> None:
    """Boot the guest, and save its memory in the image's folder."""
    saved, unfinished = (shlex.quote(str(image / name)) for name in ("memory", "memory.unfinished"))
    with Machine(image) as machine:
        assert machine.agent.receive() == {"result": "booted"}
        machine.command("migrate", {"uri": f"exec:cat > {unfinished} && mv {unfinished} {saved}"})
        machine.wait_for_status("postmigrate")
        wait_until((image / "memory").exists, "the memory is saved")


@contextlib.contextmanager
def powered_on(image: Path, *, disk: socket.socket | None = None, forwards: Sequence[str] = ()) -> Iterator[Machine]:
    """Start a guest from the saved VM state. Without `disk`, files are kept in memory."""
    with Machine(image, disk, forwards, "-incoming", f"exec:cat {shlex.quote(str(image / 'memory'))}") as machine:
        machine.wait_for_status("running")
        machine.call("become_unique", secrets.token_hex(), time.time())
        if disk:
            machine.call("mount_disk")
        yield machine


def forward_members(addresses: dict[int, str], guest_id: int) -> tuple[dict[int, str], list[str]]:
    """Return the member addresses as seen from the guest, and the QEMU port forwarding rules."""
    translated, forwards = {}, []
    for id, address in addresses.items():
        if id == guest_id:
            translated[id] = f"{GUEST_IP}:{port_of(address)}"
            forwards.append(f"hostfwd=tcp:{address}-{translated[id]}")
        else:
            translated[id] = f"{HOST_IP}:{port_of(address)}"
            forwards.append(f"guestfwd=tcp:{translated[id]}-cmd:socat -lf/dev/null - TCP:{address},,nodelay")
    return translated, forwards
