"""Provides the admin page's data and the metrics when the store has no member in this process."""

import os

from tenure._observation.families import format_metrics
from tenure._observation.leased_prefixes import client_read_counts, prefixes_of_client
from tenure._observation.metrics import process_metrics, service_metrics, store_metrics, up_metric
from tenure.admin.group_rows import rows_of_client
from tenure.admin.messages import format_headline, job_lines, problem_lines
from tenure.admin.store_summary import StoreSummary
from tenure.errors import TenureError
lazy from tenure._observation.store_report import StoreReport
lazy from tenure.admin.store_summary import StoreSummaries

__all__: list[str] = []


def store_view(report: StoreReport, summaries: StoreSummaries, *, shows_names: bool) -> dict[str, object]:
    """Like `GroupView.current`, but return an overview of the backend instead of a list of members."""
    groups, overview = report.store._groups, report.backend.monitor.overview()
    if len((whole := groups.whole or groups).backends) == 1:
        status = report.status(shows_names=shows_names)
        summary, error = StoreSummary(status, {}), status["error"]
    else:
        if whole is groups:
            overview = overview._replace(facts=())  # they are those of the first group
        try:
            whole.attach()
            summary, error = summaries.current(whole, shows_names=shows_names), None
        except TenureError as failure:  # the store is closed
            summary, error = StoreSummary({}, {}), str(failure)
    service = [summary.service]
    return {
        "groups": rows_of_client(groups),
        "missing_groups": list(summary.missing),
        "store": overview._asdict() | {"error": error, "pid": os.getpid()},
        "headline": format_headline(summary.service),
        "problems": [*summary.missing_lines(), *job_lines(service), *problem_lines(service, only_current=True)],
        "read_mostly": prefixes_of_client(groups.backends),
        "read_counts": client_read_counts(groups.backends),
    }


def store_metrics_text(report: StoreReport) -> str:
    """Return the response body for /metrics."""
    status = report.status()
    return format_metrics(
        [
            up_metric(report.store),
            *store_metrics(status["error"], status["metrics"]),
            *service_metrics(status),
            *process_metrics(report.store),
        ]
    )
