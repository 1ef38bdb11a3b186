"""Collects the reports of all members for one member's admin page.

Other members are asked for /status only while the page is open. At most one request to each member is in flight, and
all viewers share the response. A member that hangs delays the page by less than a second.
"""

import contextlib
import ssl
import threading
from typing import Any, cast
lazy from collections.abc import Callable

from tenure._process.clock import monotonic_s
from tenure._process.threads import daemon_thread
from tenure.admin.client import ask_status
from tenure.admin.group_rows import rows_of_member
from tenure.admin.messages import format_headline, job_lines, notice_lines, problem_lines, unreachable_lines
from tenure.admin.report import status_for
from tenure.admin.store_summary import StoreSummaries, StoreSummary
from tenure.admin.tls import client_tls
from tenure.errors import TenureError
lazy from tenure._observation.schema import Lapse, MemberStatus, ObservedMember
lazy from tenure.admin.control import MemberControl
lazy from tenure.admin.report import MemberReport

__all__: list[str] = []

REPORT_CACHE_TTL_S = 0.5  # how long a report is cached for all viewers
WAIT_S = 0.8
TIMEOUT_S = 2.0
STALE_AFTER_S = 5.0
LEADER_CHANGE_CAUSES = ("leader_lost", "handed_over")  # causes of lease lapses that the new leader records
FIELDS_WITH_NAMES = ("problems", "schedules")
NO_ADDRESS_HINT = "Its admin address is not known. Open that member's own admin page to see its metrics."
SILENT_MEMBERS_HINT = "no response from member {}: check the processes, the network and the settings file"


class RemoteReport:
    """Fetches and caches another member's report."""

    def __init__(self, address: str, tls: Callable[[], ssl.SSLContext | None]) -> None:
        self._address = address
        self._tls = tls
        self._requested_s = self._answered_s = -STALE_AFTER_S
        self._answer: ObservedMember | str = ""
        self._idle = threading.Event()
        self._idle.set()

    def refresh(self) -> None:
        """Request a new report in the background, unless the last request is pending or recent. Not thread-safe."""
        if self._idle.is_set() and monotonic_s() - self._requested_s >= REPORT_CACHE_TTL_S:
            idle = threading.Event()
            daemon_thread("tenure-admin-peer", self._ask, idle).start()
            self._requested_s, self._idle = monotonic_s(), idle

    def _ask(self, idle: threading.Event) -> None:
        try:
            self._answer = cast("ObservedMember", ask_status(self._address, timeout=TIMEOUT_S, tls=self._tls()))
        except TenureError as error:
            self._answer = str(error)
        except (OSError, ValueError) as error:
            self._answer = f"{self._address}: {getattr(error, 'strerror', None) or error}"
        finally:
            self._answered_s = monotonic_s()
            idle.set()

    def latest(self) -> ObservedMember | str:
        """Return the latest report, or an error message. The report is marked `overdue` if its refresh is late."""
        on_time = self._idle.wait(max(0.0, self._requested_s + WAIT_S - monotonic_s()))
        if monotonic_s() - self._answered_s >= STALE_AFTER_S:
            return f"{self._address} has not answered yet"
        answer = self._answer
        return answer if on_time or isinstance(answer, str) else answer | {"overdue": True}


class GroupView:
    """Collects the reports of a group's members. Thread-safe."""

    def __init__(self, report: MemberReport, control: MemberControl | None, *, https: bool) -> None:
        self._report = report
        self._control = control
        self._https = https
        self._system_tls: ssl.SSLContext | None = None
        self._lock = threading.Lock()
        self._remotes: dict[str, RemoteReport] = {}
        self._summaries = StoreSummaries()

    def current(self, *, shows_names: bool = False) -> dict[str, object]:
        """Return the group's members, problem descriptions and lease lapses for the page.

        Each member has either a `report` field, or a `missing` field that explains why it has no report.
        """
        own = status_for(self._report, shows_names=shows_names)
        own_id = own["member_id"]
        members: dict[int, dict[str, Any]] = {own_id: {"id": own_id}}
        if self._control is not None:
            with contextlib.suppress(TenureError):  # a member that has stopped still reports on itself
                members |= {member["id"]: member for member in self._control.members()["members"]}
        members[own_id]["report"] = own
        others = [member for id, member in members.items() if id != own_id]
        leaders = other_leaders(own)
        remotes = self._refresh({*leaders.values(), *(member["admin"] for member in others if member["admin"])})
        summary, silent_ids = StoreSummary(own, {}), []
        if (other_groups := self._report._other_groups) is not None:
            silent_ids = other_groups.silent_members()
            with contextlib.suppress(TenureError):  # a member that has stopped still reports on itself
                summary = self._summaries.current(self._report._page_groups(), shows_names=shows_names)
        silent, scheme = [], "https" if self._https else "http"
        for member in others:
            member["page"] = member["admin"] and f"{scheme}://{member['admin']}/"
            answer = remotes[member["admin"]].latest() if member["admin"] else None
            if answer is None:
                member["missing"] = NO_ADDRESS_HINT
            elif isinstance(answer, str):
                member["missing"] = "Its admin endpoint does not answer."
                silent.append(f"no report from member {member['id']}: {answer}")
            elif (answer["member_id"], answer.get("cluster", own["cluster"])) != (member["id"], own["cluster"]):
                member["missing"] = (
                    f"Requests from this machine to its admin address {member['admin']} reach another member."
                )
            else:
                # Reports fetched over loopback can include key names, which the viewer may not be allowed to see.
                member["report"] = {name: value for name, value in answer.items() if name not in FIELDS_WITH_NAMES}
        reports: list[ObservedMember] = [member["report"] for member in members.values() if "report" in member]
        stopped = [
            f"member {member['member_id']} has stopped: {member['failure']}"
            for member in reports
            if member.get("failure")
        ]
        answers = {id: remotes[address].latest() for id, address in leaders.items()}
        elsewhere = [answer for id, answer in answers.items() if isinstance(answer, dict) and answer["member_id"] == id]
        notices = [f"reported by member {line}" for line in notice_lines([*reports, *elsewhere])]
        unlisted = [str(id) for id in silent_ids if id not in members]  # `unreachable_lines` covers this group
        return {
            "member_id": own_id,
            "members": [members[id] for id in sorted(members)],
            "groups": rows_of_member(own, {id: member.get("page") for id, member in members.items()}, scheme),
            "missing_groups": list(summary.missing),
            "silent_members": silent_ids,
            "headline": format_headline(summary.service),
            "problems": [
                *summary.missing_lines(),
                *job_lines([summary.service]),
                *problem_lines([summary.service], only_current=True),
                *([SILENT_MEMBERS_HINT.format(", ".join(unlisted))] if unlisted else []),
                *stopped,
                *notices,
                *unreachable_lines(reports),
                *silent,
            ],
            "lapses": merge_lapses(reports),
            "read_mostly": [prefix for one in (*reports, *elsewhere) for prefix in one.get("read_mostly", ())],
        }

    def _refresh(self, addresses: set[str]) -> dict[str, RemoteReport]:
        with self._lock:
            self._remotes = {
                address: self._remotes.get(address) or RemoteReport(address, self._tls) for address in addresses
            }
            for remote in self._remotes.values():
                remote.refresh()
            return self._remotes

    def _tls(self) -> ssl.SSLContext | None:
        if not self._https:
            return None
        engine = self._report.coordinator.engine
        config = getattr(engine, "_absolute_config", None) or getattr(engine, "config", None)
        if config is not None and config.authority_file is not None:
            return client_tls(config.authority_file)  # read each time, since the file may be replaced
        self._system_tls = self._system_tls or ssl.create_default_context()
        return self._system_tls


def other_leaders(own: MemberStatus) -> dict[int, str]:
    """Return the admin addresses of the leaders of groups in other processes, by member id."""
    layout = own.get("layout")
    groups = [group for number, group in enumerate(layout["groups"]) if number != layout["group"]] if layout else []
    return {int(id): admin for group in groups for id, admin in group["admins"].items() if int(id) == group["leader"]}


def merge_lapses(reports: list[ObservedMember]) -> list[Lapse]:
    """Merge the members' lease lapses, newest first. `holder` is the member that had the lease, or None if unknown.

    A change of leader can appear in two reports, which are combined: the old leader reports why its lease ended, and
    the new leader reports when the next lease began.
    """
    reported = [lapse | {"holder": report["member_id"]} for report in reports for lapse in report.get("lapses", ())]
    lapses = [lapse for lapse in reported if lapse["cause"] not in LEADER_CHANGE_CAUSES]
    last_of_term = {
        (lapse.get("group"), lapse["term"]): lapse for lapse in lapses if lapse["next_leader"] != lapse["holder"]
    }
    for succession in (lapse for lapse in reported if lapse["cause"] in LEADER_CHANGE_CAUSES):
        if own := last_of_term.get((succession.get("group"), succession["term"])):
            # The lease may have ended long before the successor last heard from its holder, as when the followers were
            # paused. The two reports are of different instants, so the holder's own duration limits that correction.
            duration_s = succession["duration_s"]
            ended_ago_s = succession["ago_s"] - duration_s
            own["duration_s"] = max(duration_s, min(own["duration_s"], own["ago_s"] - ended_ago_s))
            own["ago_s"] = ended_ago_s + own["duration_s"]
            own["next_leader"] = succession["next_leader"]
            own["quorum_reads"] += succession["quorum_reads"]
        else:
            lapses.append(succession | {"holder": None})
    return sorted(lapses, key=lambda lapse: lapse["ago_s"])
