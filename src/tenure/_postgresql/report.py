"""The metrics of a PostgreSQL store, and its status for the admin page and `tenure status`. Thread-safe."""

import contextlib
import datetime
import math

from tenure._api.monitor import Metric, Overview
from tenure._postgresql.leases import EVERY_KEY
from tenure._process.background import Overdue, background
from tenure._process.clock import now_s
lazy from tenure._postgresql.instance import Instance
lazy from tenure._postgresql.ledger import Ledger

MEASURE_TIMEOUT_S = 1.0
# Each metric is exported with the prefix `tenure_postgresql_`.
COUNTERS = {
    "statements": "statements that this instance has sent",
    "appends": "rows that this instance has appended",
    "conflicts": "rows that this instance has failed to append, mostly because another instance was faster",
    "rows": "rows that this instance has applied",
    "epochs": "restarts or replacements of the server (epochs) that this instance has seen",
    "losses": "times that this instance has found acknowledged rows missing",
    "loads": "times that this instance has loaded its copy",
    "snapshots": "snapshots that this instance has written",
    "failures": "statements and connections that have failed",
}
GAUGES = {
    "copy_age_seconds": "time since the copy was last known to be complete; it grows while nothing reads",
    "copy_bytes": "memory that the copy takes",
    "leased_prefixes": "prefixes that are leased",
    "log_rows": "rows in the log, as measured a few seconds ago",
    "tables_bytes": "space that the store takes on the server, as measured a few seconds ago",
}


def metric_values(instance: Instance) -> dict[str, float]:
    ledger, maintenance = instance.copy.ledger, instance.maintenance
    prefixes = [] if ledger is None else list(dict(ledger.prefixes).values())
    return {
        **dict(instance.counts),
        "statements": instance.tables.statements,
        "snapshots": maintenance.snapshots,
        "copy_age_seconds": now_s() - instance.confirmed_at,
        "copy_bytes": instance.copy_bytes,
        "leased_prefixes": sum(record.is_leased for record in prefixes),
        **({} if maintenance.size is None else dict(zip(("log_rows", "tables_bytes"), maintenance.size, strict=True))),
    }


def collect_metrics(instance: Instance) -> list[Metric]:
    """Return the instance's metrics without waiting. The tables' sizes come from an earlier measurement."""
    background().post(instance.measure)
    values = metric_values(instance)
    counters = [
        Metric(f"postgresql_{name}_total", "counter", text, values.get(name, 0)) for name, text in COUNTERS.items()
    ]
    known = [name for name in GAUGES if math.isfinite(values.get(name, math.inf))]
    return counters + [Metric(f"postgresql_{name}", "gauge", GAUGES[name], values[name]) for name in known]


def build_overview(instance: Instance) -> Overview:
    """Return the instance's status for operators. Waits up to `MEASURE_TIMEOUT_S` for the first table measurement."""
    background().post(instance.measure)
    with contextlib.suppress(Overdue, RuntimeError):
        background().run(instance.maintenance.measured, MEASURE_TIMEOUT_S)
    values, ledger, error = metric_values(instance), instance.copy.ledger, instance.last_error
    facts = [("Store", str(instance.terms.address).removeprefix("the store "))]
    if ledger is not None and math.isfinite(values["copy_age_seconds"]):
        facts += [
            ("Copy", "{copy_bytes:,} bytes, complete as of {copy_age_seconds:.1f} s ago".format_map(values)),
            ("Server", format_server(instance)),
            ("Prefixes", format_leased_prefixes(ledger)),
        ]
    if "log_rows" in values:
        facts.append(("Tables", "{tables_bytes:,} bytes, with {log_rows:,} rows in the log".format_map(values)))
    counts = {name: values.get(name, 0) for name in COUNTERS}
    facts.append(
        ("This instance", "{statements:,} statements, {appends:,} rows, {conflicts:,} conflicts".format_map(counts))
    )
    if error is not None:
        return Overview("PostgreSQL is not serving the store", [*facts, ("Cause", str(error))], needs_attention=True)
    if counts["losses"]:
        return Overview(
            "PostgreSQL has lost acknowledged writes since this instance started", facts, needs_attention=True
        )
    return Overview("The store is working", facts)


def format_server(instance: Instance) -> str:
    server = instance.servers.present
    started = datetime.datetime.fromtimestamp(server.started_us // 10**6, datetime.UTC)
    timeline = f", timeline {server.timeline}" if server.timeline else ""
    access = "" if instance.installer.is_writable else ", read-only for this role"
    return f"running since {started:%Y-%m-%d %H:%M:%S} UTC{timeline}{access}"


def format_leased_prefixes(ledger: Ledger) -> str:
    """Describe how many key prefixes are leased, and how many are waiting for their leases to expire.

    The prefixes themselves are omitted, since any visitor to the admin page can see this text.
    """
    prefixes = [record for prefix, record in dict(ledger.prefixes).items() if prefix != EVERY_KEY]
    leased = sum(record.is_leased for record in prefixes)
    return f"{leased} leased, {len(prefixes) - leased} closing"
