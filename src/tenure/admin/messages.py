"""Turns members' reports into readable messages for `tenure status` and the admin page."""

lazy from collections.abc import Collection, Iterable, Mapping

from tenure.engine._network.peer_errors import PEER_ERRORS
lazy from tenure._observation.schema import AnyMemberStatus, ServiceSummary

__all__: list[str] = []

REMEDIES = {
    "name_unknown": "check the name in the settings",
    "name_servers_silent": "check this machine's DNS",
    "refused": "start that member, or check its address",
    "timed_out": "check its machine, the network and firewalls",
    "unreachable": "check the network",
    "turned_away": "see the logs of both members",
    "broken": "check whether that member is running",
}
# The keys are the lease lapse causes defined in _host/state/timings.pyx.
LAPSE_REASONS = {
    "no_quorum": "A majority of the members did not answer in time. Check them and the network.",
    "paused": "The member did not run in time to renew the lease: it was suspended, swapped out or overloaded.",
    "clock": "Another member's clock ran at a different speed, so its lease promises were ignored. Check the clocks.",
    "failed": "The member stopped. Its log says why.",
    "state_machine": "The state machine raised an exception and had to be restored.",
    "disk": "The member's disk stalled, so it gave up leadership.",
    "transfer": "The member handed leadership over.",
    "newer_term": "The member learnt of a newer election.",
    "stepped_down": "The member gave up leadership.",
    "membership": "The group's voting members changed.",
    "leader_lost": "The leader stopped responding: it crashed, was paused or was cut off. Another member was elected.",
    "handed_over": "The leader handed leadership over, which happens on shutdown or on request.",
}

# The keys are the problem kinds defined in _api/problems.py.
PROBLEM_MESSAGES = {
    "setting_invalid": "a setting is invalid",
    "settings_stale": "settings are out of date",
    "schedule_blocked": "a schedule cannot run",
    "job_overdue": "a job is overdue",
    "runs_missed": "scheduled runs are late or skipped",
    "lock_lost": "a lock was lost",
    "lock_waits_for_itself": "a thread is waiting for a lock that it already holds",
    "limits_uncounted": "rate limit counts cannot be sent to the store",
    "task_failed": "a background task has failed, and was restarted",
}
LATE_RUN_HINT = (
    "no process has started its next run. Start a process that runs it, or retire the job by deleting the key"
)
MAX_JOB_LINES = 10


def format_headline(report: ServiceSummary) -> str | None:
    """Return a headline about failed jobs and invalid settings, or None if there are none."""
    jobs = [job["name"] for job in report.get("schedules", ()) if job["is_failing"]]
    count = report.get("problem_counts", {}).get("setting_invalid", 0)
    settings = [
        problem.get("subject") for problem in report.get("problems", ()) if problem["kind"] == "setting_invalid"
    ]
    parts = []
    if jobs:
        parts.append(f"the job {jobs[0]} has failed" if len(jobs) == 1 else f"{len(jobs)} jobs have failed")
    if count > 1:
        parts.append(f"{count} settings are invalid")
    elif count:
        parts.append(f"the setting {settings[0]} is invalid" if settings and settings[0] else "a setting is invalid")
    text = ", and ".join(parts)
    return text[:1].upper() + text[1:] or None


def job_lines(reports: Iterable[ServiceSummary]) -> list[str]:
    """Return a line for each failed or late schedule in the newest report."""
    candidates = [report for report in reports if "schedules" in report]
    with_errors = [report for report in candidates if any("error" in job for job in report["schedules"])]
    lines = []
    for job in newest_of(with_errors or candidates).get("schedules", ()):
        if job["is_failing"] and job["state"] == "running":
            lines.append(f"job {job['name']}: its last run has failed, and another is in progress")
        elif job["is_failing"]:
            reason = job.get("error") or "see its log, or pass the admin token for details"
            lines.append(f"job {job['name']}: its last run has failed: {reason}")
        if job["is_late"]:
            lines.append(f"job {job['name']}: {LATE_RUN_HINT} tenure:schedule:{job['name']}")
    more = len(lines) - MAX_JOB_LINES
    return lines if more <= 0 else [*lines[:MAX_JOB_LINES], f"and {more} more job warnings: see `tenure schedules`"]


def newest_of(reports: list[ServiceSummary]) -> ServiceSummary:
    return max(reports, key=applied_index) if reports else {}


def applied_index(report: ServiceSummary) -> int:
    return int(report.get("applied_index", 0))


def problem_lines(reports: Iterable[ServiceSummary], *, only_current: bool = False) -> list[str]:
    """Return a line for each problem posted by a running process, from the newest report that lists problems."""
    candidates = [report for report in reports if "problems" in report]
    with_names = [report for report in candidates if any("message" in problem for problem in report["problems"])]
    newest = newest_of(with_names or candidates)
    lines = []
    for kind, count in newest.get("problem_counts", {}).items():
        summary, listed = (
            PROBLEM_MESSAGES.get(kind, kind),
            [problem for problem in newest["problems"] if problem["kind"] == kind],
        )
        shown = [problem for problem in listed if not (only_current and problem.get("is_over"))]
        for problem in shown:
            process = "a process" if problem["pid"] is None else f"process {problem['pid']} on {problem['host']}"
            message = problem.get("message") or f"{summary}; see its log, or pass the admin token for details"
            lines.append(f"{process}: {message}")
        if shown and count > len(listed):
            lines.append(f"and {count - len(listed)} more times: {summary}")
    return lines


def notice_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """Return one line for each distinct notice, prefixed with the ids of the members that report it."""
    return lines_with_ids(
        (report["member_id"], notice["message"]) for report in reports for notice in report.get("notices", ())
    )


def no_lease_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """Return the reasons for which members have turned leases off by default, prefixed with the members' ids."""
    return lines_with_ids(
        (report["member_id"], report["no_lease_reason"]) for report in reports if "no_lease_reason" in report
    )


def leased_prefix_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """Return a line for each prefix in clients' `read_mostly`, which says whether it is leased."""
    lines = []
    for report in reports:
        for row in report.get("read_mostly", ()):
            place = f" in group {row['group']}" if "layout" in report or "groups" in report else ""
            lines.append(f"read_mostly {row['prefix']}{place}: {row['meaning']}")
    return lines


def lines_with_ids(messages: Iterable[tuple[int, str]]) -> list[str]:
    """Merge `(member id, message)` pairs into one line for each distinct message."""
    reporters: dict[str, list[int]] = {}
    for id, message in messages:
        reporters.setdefault(message, []).append(id)
    return [f"{', '.join(map(str, ids))}: {message}" for message, ids in reporters.items()]


def newest_member_ids(reports: Iterable[AnyMemberStatus]) -> dict[str, set[int]]:
    """Return a group's member ids according to the host with the highest applied index.

    The result is keyed by cluster name, because a command may be given hosts from several clusters.
    """
    candidates = sorted((report for report in reports if report.get("members")), key=applied_index)
    return {report.get("cluster", ""): set(map(int, report["members"])) for report in candidates}


def is_non_member(report: AnyMemberStatus, members: dict[str, set[int]]) -> bool:
    """Whether a host responded but is known not to be a member. `members` is the result of `newest_member_ids`."""
    ids = members.get(report.get("cluster", ""))
    return ids is not None and "error" not in report and report["member_id"] not in ids


def non_member_lines(reports: Collection[AnyMemberStatus]) -> list[str]:
    """Return a line for each running host that is not a member of its group, unless a notice already says so.

    In the status table, these hosts look like ordinary followers.
    """
    members, noticed = newest_member_ids(reports), set()
    for report in reports:
        for notice in report.get("notices", ()):
            if notice["code"] in ("outside", "removed") or "does not belong to its group" in notice["message"]:
                noticed.add(report["member_id"])
            elif "does not belong to the group" in notice["message"]:
                noticed.update(notice["members"])
    return [
        f"member {report['member_id']} is outside the group, so it follows no leader and does not vote: add it with "
        "`tenure members add`, or stop it if it was removed"
        for report in reports
        if is_non_member(report, members) and report["member_id"] not in noticed
    ]


def duplicate_id_lines(reports: Mapping[str, AnyMemberStatus]) -> list[str]:
    """Return a line for each member id that several processes report. `reports` is keyed by admin address."""
    processes: dict[tuple[str, int], dict[object, str]] = {}
    for address, report in reports.items():
        if "pid" in report:
            # One process can answer at several addresses, and processes in containers can have equal pids.
            process = (report["pid"], report.get("started_ns"))
            processes.setdefault((report.get("cluster", ""), report["member_id"]), {}).setdefault(process, address)
    return [
        f"{len(addresses)} processes report the id of member {id}, at {' and '.join(addresses.values())}: each machine "
        "needs its own id, so check TENURE_MEMBER_ID or --id, and stop any process that has this id by mistake"
        for (_, id), addresses in processes.items()
        if len(addresses) > 1
    ]


def unreachable_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """Return a line, with a suggested fix, for each peer that a member cannot reach."""
    return [
        f"member {report['member_id']} cannot reach member {peer['id']} at {peer['address']} "
        f"(for {peer['for_s']:.0f} s): {PEER_ERRORS.get(peer['trouble'], peer['trouble'])}"
        + (f"; {REMEDIES[peer['trouble']]}" if peer["trouble"] in REMEDIES else "")
        for report in reports
        for peer in report.get("peers", ())
        if peer["trouble"]
    ]


def configured_ids(reports: Iterable[AnyMemberStatus]) -> dict[int, int]:
    """Map the current id of each replacement member to its original id in the settings."""
    members = (item for report in reports for item in report.get("members", {}).items())
    return dict(sorted((int(id), member["settings_id"]) for id, member in members if "settings_id" in member))


def replacement_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """Return a line for each member whose current id differs from its configured id."""
    return [
        f"member {id} has replaced member {former}, and still has id {former} in the settings. Start it as {former}, "
        f"but use id {id} in `tenure members` and `transfer-leader`"
        for id, former in configured_ids(reports).items()
    ]


def version_lines(reports: Iterable[AnyMemberStatus]) -> list[str]:
    """List the members by tenure version. Returns no lines if they all run the same version."""
    by_version: dict[str, list[int]] = {}
    for report in reports:
        if "version" in report:
            by_version.setdefault(report["version"], []).append(report["member_id"])
    return [
        f"{', '.join(map(str, ids))}: version {version}" for version, ids in by_version.items() if len(by_version) > 1
    ]
