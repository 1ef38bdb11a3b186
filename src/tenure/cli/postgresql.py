"""`tenure postgresql`: operator commands for PostgreSQL stores. Also implements `tenure status` for such stores."""

import sys

import click

from tenure._configuration.variables import variable
from tenure.cli.admin_options import EXIT_REFUSED, call_or_exit, echo_json, url_source_name
from tenure.cli.store_options import open_postgres_store, parse_location
from tenure.engine._network.urls import PostgresqlUrl

__all__ = ["database_url", "postgresql", "show_status"]


def database_url(url: str | None) -> PostgresqlUrl:
    """Parse `--url`, falling back to `TENURE_URL`."""
    if url is None and variable("url") is None:
        raise click.UsageError("Specify a postgresql:// URL with --url or TENURE_URL.")
    if not isinstance(location := parse_location(url), PostgresqlUrl):
        raise click.BadParameter("the URL must begin with postgresql://", param_hint=url_source_name(url))
    return location


@click.group("postgresql")
def postgresql() -> None:
    """Prepare or upgrade a store in PostgreSQL."""


@postgresql.command("schema")
@click.option("--name", default="default", show_default=True, help="The name of the store.")
@click.option("--role", metavar="ROLE", help="Also grant this role the privileges that instances need.")
def schema(name: str, role: str | None) -> None:
    """Print the SQL that creates a store or upgrades its functions. Use it if your service lacks the privileges."""

    def script() -> str:
        from tenure._postgresql.tables import script

        return script(name, role)

    click.echo(call_or_exit(script, as_json=False), nl=False)


@postgresql.command("upgrade")
@click.option("--url", metavar="URL", help="The store. [default: $TENURE_URL]")
def upgrade(url: str | None) -> None:
    """Enable every kind of write that this release supports. Older instances stop if they encounter a new kind."""
    location = database_url(url)

    def raise_kinds() -> tuple[int, int, bool]:
        with open_postgres_store(location, 10.0) as store:
            return store._backend.allow_all_kinds()

    before, after, guards_tokens = call_or_exit(raise_kinds, as_json=False)
    click.echo(f"the store's level {'is already' if before == after else f'has risen from {before} to'} {after}")
    if guards_tokens:
        click.echo("from now on, tokens keep increasing even if a move to another server is cancelled")


def show_status(location: PostgresqlUrl, timeout_s: float, *, as_json: bool) -> None:
    """Open the store, print its status and exit. The exit code is 0 if the store answers within the timeout."""
    from tenure._observation.store_report import StoreReport
    from tenure.admin.messages import job_lines, problem_lines

    with call_or_exit(lambda: open_postgres_store(location, timeout_s), as_json=as_json) as store:
        store.is_ready(timeout=timeout_s)
        report, overview = StoreReport(store).status(shows_names=True), store._backend.monitor.overview()
    facts = [(label, text) for label, text in overview.facts if label != "This instance"]
    if as_json:
        echo_json({**report, "headline": overview.headline, "facts": dict(facts)})
    else:
        if not report["error"]:
            facts += [("Keys", f"{report['keys']:,}"), ("Locks", f"{report['locks_held']:,}")]
        click.echo(report["error"] or overview.headline)
        for label, text in facts:
            click.echo(f"  {label:<10}{text}")
        for line in (*job_lines([report]), *problem_lines([report])):
            click.echo(line)
    sys.exit(EXIT_REFUSED if report["error"] else 0)
