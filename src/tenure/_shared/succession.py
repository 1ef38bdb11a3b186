"""Which arguments the next holder of a member gets, and which processes start it. Nothing here waits or keeps state.

Each attached process describes itself to the holder: its program, and the arguments of its open stores. From these the
holder decides whether to hand the member over, and what to tell the processes when it ends. All of it travels as plain
data, since the processes may run different releases.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, TypeAlias

from tenure._version import __version__
from tenure.engine._arguments import IDENTITY, differences, fields_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

__all__ = ["Build", "Guest", "Plan", "Request", "merged", "next_plan", "starters", "this_build", "this_service"]

Request: TypeAlias = "tuple[int, dict[str, Any]]"  # when a store was opened, in Unix nanoseconds, and its arguments
Build: TypeAlias = "tuple[str, str, int]"  # the version, one of its files, and the user who runs it

THIS_FILE = os.path.realpath(__file__)  # now, since a deployment may point a link to the next release
PLAN = "plan"  # among the arguments, where a keeper of an earlier release skips it


def this_build() -> Build:
    """What a keeper would run that this process starts."""
    return __version__, THIS_FILE, os.geteuid()


def this_service() -> str:
    """Identifies the processes that systemd or a container's runtime stops together with this one."""
    with contextlib.suppress(OSError):
        return f"{Path('/proc/self/ns/cgroup').readlink()} {Path('/proc/self/cgroup').read_text(errors='replace')}"
    return ""


@dataclasses.dataclass
class Guest:
    """An attached process, as the holder knows it. One of release 3757888 tells only whether it takes records.

    Attributes:
        takes_records: whether it has a thread that logs the keeper's records and notices the holder's end.
        last_word: the request that ends its session.
    """

    takes_records: bool = True
    build: Build | None = None
    service: str | None = None
    requests: Sequence[Request] | None = None
    last_word: bytes | None = None

    @property
    def opened_ns(self) -> int:
        """When its newest store was opened."""
        return max((opened_ns for opened_ns, _ in self.requests or ()), default=0)


@dataclasses.dataclass(frozen=True)
class Plan:
    """How to open the member.

    Attributes:
        arguments: the ones to try first.
        fallback: the ones to use if those fail.
        newest_ns: the time of the newest request that `arguments` stem from.
        refusal: of the arguments that have failed last: they themselves, their `newest_ns`, and the error.
    """

    arguments: Mapping[str, Any]
    fallback: Mapping[str, Any] | None = None
    newest_ns: int = 0
    refusal: tuple[Mapping[str, Any], int, str] | None = None

    def plain(self) -> dict[str, Any]:
        """Return it as a message."""
        return {**self.arguments, PLAN: {name: value for name, value in vars(self).items() if name != "arguments"}}

    @classmethod
    def from_plain(cls, message: Mapping[str, Any]) -> Self:
        """The reverse of `plain`."""
        arguments = {name: value for name, value in message.items() if name != PLAN}
        return cls(arguments, **fields_of(cls, message.get(PLAN, {})))


def merged(running: Mapping[str, Any], requests: Iterable[Request]) -> dict[str, Any]:
    """Each argument as the newest request has it that does not leave it out."""
    arguments = dict(running)
    for _, given in sorted(requests, key=lambda request: request[0]):
        if not IDENTITY & differences(given, running).keys():  # else its `open` is about to raise
            arguments |= given
    return arguments


def next_plan(running: Plan, guests: Sequence[Guest]) -> Plan | None:
    """Return the plan to change the member's arguments, if no process with the present ones is left."""
    if any(guest.requests is None for guest in guests):
        return None
    requests = [request for guest in guests for request in guest.requests or ()]
    wanted = merged(running.arguments, requests)
    if not (changing := differences(wanted, running.arguments).keys()):
        return None
    differing = []
    for opened_ns, given in requests:
        if differences(given, running.arguments):
            differing.append(opened_ns)
        elif changing & given.keys() or given.keys() >= running.arguments.keys():
            return None
    if running.refusal is not None:  # only the next generation of processes tries them again
        refused, newest_ns, _ = running.refusal
        if not differences(wanted, refused) and min(differing) <= newest_ns:
            return None
    return Plan(wanted, running.arguments, max(differing))


def starters(candidates: Sequence[Guest], builds: set[Build]) -> list[Guest]:
    """Those that should start the next keeper: the newest build's processes, once none runs one of `builds`."""
    if not candidates or any(guest.build is None or guest.build in builds for guest in candidates):
        return list(candidates)
    newest = max(candidates, key=lambda guest: guest.opened_ns)
    return [guest for guest in candidates if guest.build == newest.build]
