"""Generates the manual's reference tables from the code. Run it with `make reference`.

The generated part of a page runs from `MARK` to `END`, or to the end of the file. The rest is left unchanged.
"""

import dataclasses
import functools
import inspect
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from typing import Any
lazy from collections.abc import Callable, Iterable, Iterator, Sequence

import click
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S
from tests.integration.services.runs import run_here

import tenure._redis.commands.compiled
import tenure._redis.connections.local.compiled
from tenure import errors
from tenure._observation.families import format_metrics
from tenure._observation.metrics import process_metrics, store_metrics
from tenure._observation.store_report import StoreReport
from tenure._postgresql.report import COUNTERS, GAUGES
from tenure._redis.table import commands
from tenure.admin import ask_status
from tenure.admin.report import metrics_text
from tenure.cli.app import app
from tenure.config import Config

from .documents import ROOT
from .figures import headline_rows

MARK = "<!-- made by `make reference` -->\n"
END = "<!-- until here -->\n"

FAMILIES = {  # top-level commands by section; options shared by a whole section are shown once
    "Running members": ("demo", "init", "serve", "status", "secret", "certificate", "run-schedules"),
    "Keys and locks": ("get", "set", "delete", "ttl", "keys", "watch", "locks", "revoke", "schedules", "page"),
    "Membership and leadership": ("members", "transfer-leader", "snapshot"),
    "Backups, recovery and upgrades": ("backup", "restore", "recover", "upgrade", "log", "postgresql"),
    "Import and export": ("import", "export"),
    "Measuring and checking": ("bench", "check-history"),
}
TEST_LOAD = "Metrics of the test load"
SUBJECTS = {  # patterns for metric names after "tenure_"; the last match wins
    "Metrics of the member": r"",
    "Metrics of reads and writes": r".*(lease|grant|duration)|awaited_|reads_|proposals_",
    "Metrics of memory and disk": r"memory_|store_|disk_",
    "Metrics of Redis and DynamoDB clients": r"redis_|dynamodb_",
    "Metrics of several groups": r"group_",
    TEST_LOAD: r"fence_|latency_",
    "Metrics of the service": r"keys|locks?_|limits_|problems|job_",
}
JSON_OPTION = ("`--json`", "Print JSON, one object per line.")  # replaces each command's own wording
RANGE = re.compile(r"(; | \[)[\d.<=]*x[<>]=?[\d.]+\]$")  # a numeric range at the end of help text
SAID_BY_HEADING = re.compile(r"^(with several groups|test load of --exercise): ")
REFUSAL = re.compile(r"Is refused[:,] (.*)\.")
# Server commands that work as in Redis, or that the page explains. The others are listed with their summaries.
ONLY_NAMED = re.compile(r"acl|command|config|dbsize|flush|info|lolwut|memory\|usage|monitor|sentinel|swapdb|time")
SIZES = {1 << 30: "GiB", 1 << 20: "MiB", 1 << 10: "KiB"}


def table(head: tuple[str, ...], rows: Iterable[Iterable[str]]) -> str:
    """Format rows as a Markdown table."""
    lines = [head, ["---"] * len(head), *([cell.replace("|", "\\|") for cell in row] for row in rows)]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def headline_figures() -> str:
    """A few rows of the tables in `docs/benchmarks.md`."""
    return table(("", "tenure", "for comparison", "tenure is"), headline_rows())


def settings() -> str:
    """Document each `Config` field from the class docstring."""
    explained = dict(attributes(inspect.getdoc(Config) or ""))
    items = []
    for field in dataclasses.fields(Config):
        meaning, said, values = explained[field.name].partition(" Values: ")
        assert said, f"the docstring of Config does not end what it says of {field.name} with its values"
        items.append(f"- **`{field.name}`** (default {default(field)}; {values.removesuffix('.')}): {meaning}\n")
    return "".join(items)


def attributes(docstring: str) -> Iterator[tuple[str, str]]:
    """Yield each name and description in the "Attributes" section."""
    section = docstring.partition("Attributes:\n")[2].partition("\n\n")[0]
    for one in re.split(r"\n(?=    \w)", section):
        name, _, text = one.strip().partition(": ")
        yield name, " ".join(text.split())


def default(field: dataclasses.Field[Any]) -> str:
    """Format a field's default for display."""
    value = field.default
    if field.name.endswith("_bytes") and value is not None:
        unit = next(size for size in SIZES if value % size == 0)
        return f"{value // unit} {SIZES[unit]}"
    if isinstance(value, bool) or value is None:
        return str(value).lower()
    return f'"{value}"' if isinstance(value, str) else f"{value:,}" if isinstance(value, int) else str(value)


def error_tables() -> str:
    """List `tenure.errors`, grouped by base class."""
    kinds = [kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.TenureError)]
    kinds.sort(key=lambda kind: inspect.getsourcelines(kind)[1])
    text = ""
    for root in (errors.Refused, errors.OutcomeUnknown, errors.LockLost, errors.StorageError, errors.ProtocolError):
        items = [error_item(kind) for kind in kinds if issubclass(kind, root)]
        kinds = [kind for kind in kinds if not issubclass(kind, root)]
        text += f"\n## {root.__name__}\n\n" + "".join(items)
    assert kinds == [errors.TenureError]
    return text


def error_item(kind: type[errors.TenureError]) -> str:
    text = inspect.getdoc(kind) or ""
    assert "\n\n" in text, f"{kind.__name__} does not say what to do"
    return (
        f"- **`{kind.__name__}`** (`{kind.code}`{', retryable' if kind.retryable else ''}): {' '.join(text.split())}\n"
    )


def metrics() -> str:
    """The user-facing Prometheus metrics."""
    sections = metric_tables().items()
    return "".join(f"\n### {subject}\n\n{text}" for subject, text in sections if subject != TEST_LOAD)


def metrics_of_test_load() -> str:
    return metric_tables()[TEST_LOAD]


@functools.cache
def metric_tables() -> dict[str, str]:
    """Return metric tables by subject, for a member with every feature enabled and for a client process."""
    with tempfile.TemporaryDirectory() as directory, tenure.open(directory, shared=True) as store:
        run_here(store.every("@daily", name="job", take_part=False)(lambda: None))
        store.settings("flags/", dataclasses.make_dataclass("Flags", []))
        status = StoreReport(store).status()
        with tenure.connect("127.0.0.1:1", read_mostly=["flags/"]) as client:  # it makes no call
            own = process_metrics(store, client)
            of_process = format_metrics([*store_metrics(status["error"], status["metrics"]), *own])
    of_member = metrics_text(full_report() | {"schedules": status["schedules"]})
    sections: dict[str, list[tuple[str, str]]] = {subject: [] for subject in SUBJECTS}
    for name, text in metric_rows(of_member):
        *_, subject = (subject for subject, pattern in SUBJECTS.items() if re.match(f"`tenure_({pattern})", name))
        sections[subject].append((name, SAID_BY_HEADING.sub("", text)))
    sections["Metrics of one process"] = list(metric_rows(of_process))
    return {subject: table(("metric", "meaning"), rows) for subject, rows in sections.items()}


def postgresql_metrics() -> str:
    counters = ((f"`{name}_total`", text) for name, text in COUNTERS.items())
    return table(("metric", "meaning"), [*((f"`{name}`", text) for name, text in GAUGES.items()), *counters])


def metric_rows(exposition: str) -> Iterator[tuple[str, str]]:
    """Yield each metric's name with labels, and its help text. The name must imply the type."""
    for name, text, kind, samples in re.findall(r"# HELP (\S+) (.*)\n# TYPE \S+ (\S+)\n((?:[^#].*\n)*)", exposition):
        labels = sorted(set(re.findall(r'(\w+)="', samples)))
        by_name = "counter" if name.endswith("_total") else "histogram" if "le" in labels else "gauge"
        assert kind == by_name, f"the manual would call {name} a {by_name}"
        yield f"`{name}{{{','.join(labels)}}}`" if labels else f"`{name}`", text


def full_report() -> dict[str, Any]:
    """Return a real member's report, plus sample values for fields that only an active group has."""
    own, other, redis, dynamodb, admin = free_addresses("abcde").values()
    member = f"1={own},redis={redis},dynamodb={dynamodb},admin={admin}"
    flags = ["--member", member, "--member", f"2={other}", "--log-level", "error"]
    flags += ["--id", "1", "--cluster", "reference", "--io-threads", "1", "--exercise", "1", "--until-input-ends"]
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, "-m", "tenure", "serve", "--directory", directory, *flags]
        with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.read_line()
            report = ask_status(admin, timeout=HANG_S)
    peer = {"id": 2, "address": "host:1", "connected": False, "for_s": 1.0, "trouble": "refused"}
    notice = {"code": "waiting", "members": [2], "message": ""}
    latency = {"lease_read": {"p50_ns": 1, "p99_ns": 1}}
    report["worker_reads"] = {"hits": 1, "misses": 1}
    report["read_mostly"] = [{"prefix": "flags/", "group": 0, "state": "leased", "meaning": "leased"}]
    report["groups"] = [dict(report)]
    return report | {"peers": [peer], "notices": [notice], "latencies": latency, "certificates": {"member.crt": 1}}


def command_line() -> str:
    """Document every command from its `--help`, listing shared options only once."""
    found = dict(leaves(app, click.Context(app, info_name="tenure")))
    family_of = {name: family for family, names in FAMILIES.items() for name in names}
    families: dict[str, list[click.Context]] = {family: [] for family in FAMILIES}
    for one in found:
        name = one.command_path.split()[1]
        assert name in family_of, f"add the command {name} to FAMILIES in {__file__}"
        families[family_of[name]].append(one)
    shared_by = {
        family: [option for option in options(members[0]) if all(option in options(one) for one in members)]
        for family, members in families.items()
    }
    uses = Counter(option for shared in shared_by.values() for option in shared)
    for family, members in families.items():
        uses.update(option for one in members for option in options(one) if option not in shared_by[family])
    common = sorted(option for option, count in uses.items() if count > 1 and option[0] != JSON_OPTION[0])
    common.append(JSON_OPTION)
    text = (
        "\n## Common options\n\nSeveral commands accept the following options, so they are explained only here:\n"
        + option_list(common)
    )
    for family, members in families.items():
        shared = shared_by[family]
        text += f"\n## {family}\n"
        if shared:
            text += "\nAll commands in this section accept these options:\n" + option_list(shared, common)
        for one in members:
            arguments = [chunk for chunk in found[one].collect_usage_pieces(one) if chunk != "[OPTIONS]"]
            text += f"\n### `{' '.join([one.command_path, *arguments])}`\n\n{inspect.cleandoc(found[one].help or '')}\n"
            text += option_list([option for option in options(one) if option not in shared], common)
    return text


def option_list(found: list[tuple[str, str]], common: Sequence[tuple[str, str]] = ()) -> str:
    """Format one bullet per option, and a last bullet that names the common options."""
    named = [one for one in found if one in common or (common and one[0] == JSON_OPTION[0])]
    items = [f"{option}: {text}" for option, text in found if (option, text) not in named]
    if named:
        items.append(", ".join(option for option, _ in named))
    return "\n" + "".join(f"- {item}\n" for item in items) if items else ""


def leaves(group: click.Group, context: click.Context) -> Iterator[tuple[click.Context, click.Command]]:
    """Yield each leaf command with its context."""
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        one = click.Context(command, info_name=name, parent=context)
        if isinstance(command, click.Group):
            yield from leaves(command, one)
        else:
            yield one, command


def options(context: click.Context) -> list[tuple[str, str]]:
    records = (one.get_help_record(context) for one in context.command.get_params(context) if "--help" not in one.opts)
    # Markdown would take "[default: 1] [required]" for a link.
    found = [(option, " ".join(text.split()).replace("] [", "; ")) for option, text in filter(None, records) if text]
    found = [(option, RANGE.sub(lambda match: "]" if match[1] == "; " else "", text)) for option, text in found]
    return [(f"`{re.sub('(INTEGER|FLOAT) RANGE', 'NUMBER', option)}`", text) for option, text in found]


def c_interface() -> str:
    """The table of functions in `capi.hpp`."""
    source = (ROOT / "cython" / "tenure" / "capi.hpp").read_text(encoding="utf-8")
    source = re.sub(r"^    (// .*)\n(.*,)\n +(.*;)$", r"\2 \3  \1", source, flags=re.MULTILINE)  # join wrapped lines
    found = re.findall(r"^    (\S+) \(\*(\w+)\)\((.*)\); +// (.*)$", source, re.MULTILINE)
    declared = source.partition("typedef struct tenure_capi {")[2].partition("}")[0].count("(*")
    assert len(found) == declared, "a function of capi.hpp has no comment behind it"
    return table(
        ("function", "meaning"), ((f"`{kind} tenure_{name}({args})`", text) for kind, name, args, text in found)
    )


def redis_commands() -> str:
    """List the standard Redis commands, most by name only."""
    rows = [row for row in commands() if not row["name"].startswith("tenure.")]
    containers = {row["name"].partition("|")[0] for row in rows if "|" in row["name"]}
    shown = [row for row in rows if not row["name"].endswith("|help") and row["name"] not in containers]
    by_group: dict[str, list[str]] = defaultdict(list)
    explained = []
    refused: dict[str, list[str]] = defaultdict(list)
    for row in sorted(shown, key=lambda row: row["name"]):
        name = f"`{row['name'].replace('|', ' ').upper()}`"
        if reason := REFUSAL.fullmatch(row["summary"]):
            refused[reason[1]].append(name)
        elif row["group"] == "server" and not ONLY_NAMED.match(row["name"]):
            explained.append((name, row["summary"]))
        else:
            by_group[row["group"]].append(name)
    return (
        table(("group", "commands"), ((group, ", ".join(by_group[group])) for group in sorted(by_group)))
        + "\n### Other server commands\n\n"
        + table(("command", "what it does here"), explained)
        + "\n### Refused commands\n\n"
        + table(("commands", "reason or alternative"), ((", ".join(names), text) for text, names in refused.items()))
    )


TABLES: dict[str, Callable[[], str]] = {
    "README.md": headline_figures,
    "docs/settings.md": settings,
    "docs/errors.md": error_tables,
    "docs/monitoring.md": metrics,
    "docs/internals/testing-faults.md": metrics_of_test_load,
    "docs/postgresql.md": postgresql_metrics,
    "docs/command-line.md": command_line,
    "docs/c-interface.md": c_interface,
    "docs/redis.md": redis_commands,
}


def page(name: str) -> str:
    """The expected text of a page."""
    before, mark, rest = (ROOT / name).read_text(encoding="utf-8").partition(MARK)
    assert mark, f"{name} does not say where its table begins: {MARK}"
    _, end, after = rest.partition(END)
    return before + mark + "\n" + TABLES[name]().lstrip("\n") + (f"\n{end}{after}" if end else "")


if __name__ == "__main__":
    for name in TABLES:
        (ROOT / name).write_text(page(name), encoding="utf-8")
