"""Chooses the next holder's arguments, and which processes may start that holder. Stateless and non-blocking.

Each attached process reports its build and its open stores' arguments to the holder. From these, the holder decides
whether to hand the member over, and what to tell the processes at shutdown. Everything is sent as plain data, since the
processes may run different versions of tenure.
"""

import contextlib
import dataclasses
import os
from pathlib import Path
from typing import Any, Self
lazy from collections.abc import Iterable, Mapping, Sequence

from tenure._version import __version__
from tenure.engine._arguments import IDENTITY_ARGUMENTS, PROVISIONAL_ARGUMENT, differences, known_fields

type Request = tuple[int, dict[str, Any]]  # when a store was opened, in Unix nanoseconds, and its arguments
type Build = tuple[str, str, int]  # (tenure version, path of this file, user id)

THIS_FILE = os.path.realpath(__file__)  # resolved at import, since a deployment may repoint a symlink later
PLAN_ARGUMENT = "plan"  # the extra argument that carries the `Plan`


def this_build() -> Build:
    """Identify the tenure installation used by this process and by any keeper that it starts."""
    return __version__, THIS_FILE, os.geteuid()


def this_service() -> str:
    """Identify this process's cgroup, which systemd or a container runtime stops as a unit."""
    with contextlib.suppress(OSError):
        return f"{Path('/proc/self/ns/cgroup').readlink()} {Path('/proc/self/cgroup').read_text(errors='replace')}"
    return ""


@dataclasses.dataclass
class Guest:
    """The holder's record of an attached process.

    Attributes:
        takes_records: whether the process has a thread that receives the keeper's logs and detects the holder's exit.
        last_word: the request that closes the process's deduplication session after it detaches.
        is_command: whether the process is a command, which is content with a member that lacks the store's settings.
    """

    takes_records: bool
    build: Build
    service: str
    requests: Sequence[Request]
    last_word: bytes
    is_command: bool = False

    @property
    def opened_ns(self) -> int:
        """When the process last opened a store, in Unix nanoseconds."""
        return max((opened_ns for opened_ns, _ in self.requests), default=0)


@dataclasses.dataclass(frozen=True)
class Plan:
    """How to open the member.

    Attributes:
        arguments: the arguments to try first.
        fallback: the arguments to use if those fail.
        newest_ns: the time of the newest request that contributed to `arguments`.
        refusal: the last failed attempt, as (arguments, `newest_ns`, error message).
    """

    arguments: Mapping[str, Any]
    fallback: Mapping[str, Any] | None = None
    newest_ns: int = 0
    refusal: tuple[Mapping[str, Any], int, str] | None = None

    def plain(self) -> dict[str, Any]:
        """Convert the plan to plain data for sending."""
        return {
            **self.arguments,
            PLAN_ARGUMENT: {name: value for name, value in vars(self).items() if name != "arguments"},
        }

    @classmethod
    def from_plain(cls, message: Mapping[str, Any]) -> Self:
        """Rebuild a plan from the result of `plain`."""
        arguments = {name: value for name, value in message.items() if name != PLAN_ARGUMENT}
        return cls(arguments, **known_fields(cls, message.get(PLAN_ARGUMENT, {})))


def merge_arguments(running: Mapping[str, Any], requests: Iterable[Request]) -> dict[str, Any]:
    """Merge the requests into the running arguments. The newest value of each argument wins."""
    arguments = dict(running)
    for _, given in sorted(requests, key=lambda request: request[0]):
        # Skip identity mismatches, for which `open` will raise.
        if not IDENTITY_ARGUMENTS & differences(given, running).keys():
            arguments |= given
    return arguments


def next_plan(running: Plan, guests: Sequence[Guest]) -> Plan | None:
    """Plan a change of the member's arguments. Returns None if they are unchanged or a process needs the old ones."""
    requests = [request for guest in guests for request in guest.requests]
    if PROVISIONAL_ARGUMENT in running.arguments and not all(guest.is_command for guest in guests):
        usual = {name: value for name, value in running.arguments.items() if name != PROVISIONAL_ARGUMENT}
        return Plan(merge_arguments(usual, requests), usual, max(guest.opened_ns for guest in guests))
    wanted = merge_arguments(running.arguments, requests)
    if not (changing := differences(wanted, running.arguments).keys()):
        return None
    differing = []
    for opened_ns, given in requests:
        if differences(given, running.arguments):
            differing.append(opened_ns)
        elif changing & given.keys() or given.keys() >= running.arguments.keys():
            return None
    if running.refusal is not None:  # retry failed arguments only once the stores that requested them have closed
        refused, newest_ns, _ = running.refusal
        if not differences(wanted, refused) and min(differing) <= newest_ns:
            return None
    return Plan(wanted, running.arguments, max(differing))


def choose_keeper_starters(candidates: Sequence[Guest], builds: set[Build]) -> list[Guest]:
    """Choose the processes that may start the next keeper.

    If any candidate's build is in `builds`, all candidates qualify. Otherwise, find the candidate that
    opened a store most recently, and choose all that share its build.
    """
    if not candidates or any(guest.build in builds for guest in candidates):
        return list(candidates)
    newest = max(candidates, key=lambda guest: guest.opened_ns)
    return [guest for guest in candidates if guest.build == newest.build]
