"""A kernel network with one namespace per member, connected by a bridge in a separate namespace.

Cutting a link silently drops its packets in one direction, including TCP ACKs, by pointing the sender's neighbour
entry at an unused MAC address. All entries are static, so ARP cannot undo a cut or affect a measurement. Only the
namespace names are visible on the host. Namespaces leaked by a killed run are deleted by the next one.

Requires root, `ip`, and kernel support for namespaces and veth (see `available`). Slowing a link also requires netem
(see `can_slow`).
"""

import functools
import itertools
import os
import shutil
import subprocess
from pathlib import Path

from tests.harness.waiting import HANG_S

PREFIX = "tenure-faults"
NOBODY = "02:00:00:00:ff:ff"
numbers = itertools.count(1)


def run(*arguments: str, script: str | None = None) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(arguments, input=script, capture_output=True, text=True, timeout=HANG_S, check=False)
    if done.returncode != 0:
        raise OSError(f"{' '.join(arguments)}: {done.stderr.strip() or done.returncode}\n{script or ''}")
    return done


def sweep() -> None:
    """Delete the namespaces of processes that are gone."""
    for line in run("ip", "netns", "list").stdout.splitlines():
        name = line.split()[0]
        if name.startswith(PREFIX + "-") and not Path("/proc", name.split("-")[2]).exists():
            run("ip", "netns", "delete", name)


@functools.cache
def available() -> bool:
    """Return whether network namespaces work here."""
    if os.geteuid() != 0 or shutil.which("ip") is None:
        return False
    try:
        sweep()
        Namespaces((1, 2)).close()
    except OSError as error:
        print(f"no network namespaces here: {error}")
        return False
    return True


@functools.cache
def can_slow() -> bool:
    """Whether the kernel can delay packets."""
    if not available() or shutil.which("tc") is None:
        return False
    network = Namespaces((1, 2))
    try:
        network.slow(1, delay_s=0.01, bytes_per_s=1 << 20)
    except OSError:
        return False
    finally:
        network.close()
    return True


class Namespaces:
    """The network of a cluster, with the same interface as `network.Network`."""

    kind = "netns"

    def __init__(self, members: tuple[int, ...]) -> None:
        self.members = members
        self.base = f"{PREFIX}-{os.getpid()}-{next(numbers)}"
        self.made: list[str] = []
        self.severed: set[tuple[int, int]] = set()
        try:
            self.make()
        except BaseException:
            self.close()
            raise

    def make(self) -> None:
        for name in (self.hub, *map(self.name, self.members)):
            run("ip", "netns", "add", name)
            self.made.append(name)
        lines = ["link add br0 type bridge", "link set br0 up"]
        for id in self.members:
            lines += [
                f"link add p{id} type veth peer name eth0 address {self.hardware(id)} netns {self.name(id)}",
                f"link set p{id} master br0",
                f"link set p{id} up",
            ]
        run("ip", "-n", self.hub, "-batch", "-", script="\n".join(lines) + "\n")
        for id in self.members:
            lines = ["link set lo up", f"address add {self.host(id)}/24 dev eth0", "link set eth0 up"]
            lines += [self.neighbour(peer, self.hardware(peer)) for peer in self.members if peer != id]
            run("ip", "-n", self.name(id), "-batch", "-", script="\n".join(lines) + "\n")

    @property
    def hub(self) -> str:
        return f"{self.base}-hub"

    def name(self, id: int) -> str:
        return f"{self.base}-{id}"

    @staticmethod
    def host(id: int) -> str:
        return f"10.77.0.{id}"

    @staticmethod
    def hardware(id: int) -> str:
        return f"02:00:00:00:00:{id:02x}"

    def neighbour(self, id: int, hardware: str) -> str:
        return f"neighbour replace {self.host(id)} lladdr {hardware} dev eth0 nud permanent"

    def command(self, id: int) -> list[str]:
        """The command prefix that runs a program in this member's namespace."""
        return ["ip", "netns", "exec", self.name(id)]

    def route(self, pairs: set[tuple[int, int]], *, whole: bool) -> None:
        for sender in self.members:
            lines = [
                self.neighbour(receiver, self.hardware(receiver) if whole else NOBODY)
                for one, receiver in sorted(pairs)
                if one == sender
            ]
            if lines:
                run("ip", "-n", self.name(sender), "-batch", "-", script="\n".join(lines) + "\n")

    def cut(self, *pairs: tuple[int, int]) -> None:
        """Drop all packets on these (sender, receiver) links."""
        self.route(set(pairs) - self.severed, whole=False)
        self.severed.update(pairs)

    def heal(self, *pairs: tuple[int, int]) -> None:
        """Heal these links, or all links if none are given."""
        healed = set(pairs or self.severed) & self.severed
        self.route(healed, whole=True)
        self.severed -= healed

    def move(self, id: int, host: str) -> None:
        """Change the member's IP address. Packets to the old address are silently dropped."""
        lines = ["address flush dev eth0", f"address add {host}/24 dev eth0"]
        run("ip", "-n", self.name(id), "-batch", "-", script="\n".join(lines) + "\n")

    def slow(self, id: int, *, delay_s: float, bytes_per_s: int) -> None:
        """Add latency and limit the bandwidth on this member's links, in both directions."""
        for namespace, device in ((self.name(id), "eth0"), (self.hub, f"p{id}")):
            settings = ["delay", f"{round(delay_s * 1e6)}us", "rate", f"{bytes_per_s * 8}bit", "limit", "100000"]
            run("tc", "-n", namespace, "qdisc", "replace", "dev", device, "root", "netem", *settings)

    def hurry(self, id: int) -> None:
        """Undo `slow`."""
        for namespace, device in ((self.name(id), "eth0"), (self.hub, f"p{id}")):
            run("tc", "-n", namespace, "qdisc", "delete", "dev", device, "root")

    def close(self) -> None:
        while self.made:
            run("ip", "netns", "delete", self.made.pop())
