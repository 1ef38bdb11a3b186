"""Provides the admin page's data and the metrics when the store has no member in this process."""

from tenure._observation.families import format_metrics
from tenure._observation.metrics import process_metrics, service_metrics, store_metrics, up_metric
from tenure.admin.group_rows import rows_of_client
from tenure.admin.messages import format_headline, job_lines, problem_lines
lazy from tenure._observation.store_report import StoreReport

__all__: list[str] = []


def store_view(report: StoreReport, *, shows_names: bool) -> dict[str, object]:
    """Like `GroupView.current`, but return an overview of the backend instead of a list of members."""
    status, overview = report.status(shows_names=shows_names), report.backend.monitor.overview()
    groups = report.store._groups
    if len(groups.backends) > 1:
        overview = overview._replace(facts=())  # they are those of the first group
    return {
        "groups": rows_of_client(groups),
        "store": overview._asdict() | {"error": status["error"], "pid": status["pid"]},
        "headline": format_headline(status),
        "problems": [*job_lines([status]), *problem_lines([status], only_current=True)],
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
