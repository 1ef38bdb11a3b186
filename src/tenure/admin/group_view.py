"""`GroupView`: one member gathers the reports of all members for its admin page.

Other members are asked for /status only while the page is open. At most one request to each member is in flight, and
all viewers share its answer. A member that hangs delays the page by less than a second.
"""

from __future__ import annotations

import contextlib
import ssl
import threading
from typing import TYPE_CHECKING, Any

from tenure._process.clock import monotonic_s
from tenure.admin.client import ask_status
from tenure.admin.report import status_for
from tenure.admin.sentences import headline_of, job_lines, notice_lines, problem_lines, unreachable_lines
from tenure.admin.tls import client_tls
from tenure.errors import TenureError

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure.admin.control import MemberControl
    from tenure.admin.report import MemberReport

__all__: list[str] = []

REUSE_S = 0.5  # an answer serves all viewers for this long
WAIT_S = 0.8
TIMEOUT_S = 2.0
STALE_S = 5.0
SUCCESSIONS = ("leader_lost", "handed_over")  # the causes of lapses that a new leader records
WITH_NAMES = ("problems", "schedules")
NO_ADDRESS = "Its admin address is not known here. Its own page has its numbers."


class RemoteReport:
    """The latest answer of another member's admin endpoint."""

    def __init__(self, address: str, tls: Callable[[], ssl.SSLContext | None]) -> None:
        self._address = address
        self._tls = tls
        self._asked = self._answered = -STALE_S
        self._answer: dict[str, Any] | str = ""
        self._idle = threading.Event()
        self._idle.set()

    def refresh(self) -> None:
        """Request a new report in the background, unless a request is in flight or recent. One thread at a time."""
        if self._idle.is_set() and monotonic_s() - self._asked >= REUSE_S:
            idle = threading.Event()
            threading.Thread(target=self._ask, args=(idle,), name="tenure-admin-peer", daemon=True).start()
            self._asked, self._idle = monotonic_s(), idle

    def _ask(self, idle: threading.Event) -> None:
        try:
            self._answer = ask_status(self._address, timeout=TIMEOUT_S, tls=self._tls())
        except TenureError as error:
            self._answer = str(error)
        except (OSError, ValueError) as error:
            self._answer = f"{self._address}: {getattr(error, 'strerror', None) or error}"
        finally:
            self._answered = monotonic_s()
            idle.set()

    def latest(self) -> dict[str, Any] | str:
        """Return the report, or a text that says why there is none. The report is `overdue` if a newer one is late."""
        on_time = self._idle.wait(max(0.0, self._asked + WAIT_S - monotonic_s()))
        if monotonic_s() - self._answered >= STALE_S:
            return f"{self._address} has not answered yet"
        answer = self._answer
        return answer if on_time or isinstance(answer, str) else answer | {"overdue": True}


class GroupView:
    """Gathers the reports of a group's members. Any thread may call it."""

    def __init__(self, report: MemberReport, control: MemberControl | None, *, https: bool) -> None:
        self._report = report
        self._control = control
        self._https = https
        self._system_tls: ssl.SSLContext | None = None
        self._lock = threading.Lock()
        self._remotes: dict[str, RemoteReport] = {}

    def current(self, *, shows_names: bool = False) -> dict[str, Any]:
        """Return the group's state for the page: its members, its problems as sentences, and its lapses.

        Each member has either a `report`, or the reason why the report is `missing`.
        """
        own = status_for(self._report, shows_names=shows_names)
        own_id = own["member_id"]
        members: dict[int, dict[str, Any]] = {own_id: {"id": own_id}}
        if self._control is not None:
            with contextlib.suppress(TenureError):  # a member that has stopped still reports on itself
                members |= {one["id"]: one for one in self._control.members()["members"]}
        members[own_id]["report"] = own
        others = [one for id, one in members.items() if id != own_id]
        remotes = self._refresh({one["admin"] for one in others if one["admin"]})
        silent = []
        for one in others:
            answer = remotes[one["admin"]].latest() if one["admin"] else None
            if answer is None:
                one["missing"] = NO_ADDRESS
            elif isinstance(answer, str):
                one["missing"] = "Its admin endpoint does not answer."
                silent.append(f"no report from member {one['id']}: {answer}")
            elif (answer["member_id"], answer.get("cluster", own["cluster"])) != (one["id"], own["cluster"]):
                one["missing"] = f"From here, its admin address {one['admin']} leads to another member."
            else:
                # Over loopback, the other member includes names that this viewer may not be allowed to see.
                one["report"] = {name: value for name, value in answer.items() if name not in WITH_NAMES}
        reports = [one["report"] for one in members.values() if "report" in one]
        stopped = [f"member {one['member_id']} has stopped: {one['failure']}" for one in reports if one.get("failure")]
        notices = [f"reported by member {line}" for line in notice_lines(reports)]
        return {
            "member_id": own_id,
            "members": [members[id] for id in sorted(members)],
            "headline": headline_of(own),
            "problems": [
                *job_lines([own]),
                *problem_lines([own]),
                *stopped,
                *notices,
                *unreachable_lines(reports),
                *silent,
            ],
            "lapses": lapses_of_group(reports),
        }

    def _refresh(self, addresses: set[str]) -> dict[str, RemoteReport]:
        with self._lock:
            self._remotes = {one: self._remotes.get(one) or RemoteReport(one, self._tls) for one in addresses}
            for remote in self._remotes.values():
                remote.refresh()
            return self._remotes

    def _tls(self) -> ssl.SSLContext | None:
        if not self._https:
            return None
        config = getattr(self._report.coordinator.engine, "config", None)
        if config is not None and config.authority_file is not None:
            return client_tls(config.authority_file)  # read each time, since the file may be replaced
        self._system_tls = self._system_tls or ssl.create_default_context()
        return self._system_tls


def lapses_of_group(reports: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The lapses that the members report, the newest first. `holder` had the lease; None if that is not known.

    A change of leader may be reported twice. The former leader knows why its lease ended, and its successor knows when
    the group had a lease again.
    """
    found = [one | {"holder": report["member_id"]} for report in reports for one in report.get("lapses", ())]
    lapses = [one for one in found if one["cause"] not in SUCCESSIONS]
    last_of_term = {(one.get("group"), one["term"]): one for one in lapses if one["next_leader"] != one["holder"]}
    for succession in (one for one in found if one["cause"] in SUCCESSIONS):
        if own := last_of_term.get((succession.get("group"), succession["term"])):
            own |= {name: succession[name] for name in ("ago_s", "duration_s", "next_leader")}
            own["quorum_reads"] += succession["quorum_reads"]
        else:
            lapses.append(succession | {"holder": None})
    return sorted(lapses, key=lambda one: one["ago_s"])
