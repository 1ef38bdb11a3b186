"""`Family`: a metric with its samples, before it is written as text or handed to `prometheus_client`."""

from typing import NamedTuple
lazy from collections.abc import Iterable, Mapping, Sequence

PREFIX = "tenure_"


class Sample(NamedTuple):
    """One value of a metric. Histogram samples append `suffix` to the metric's name."""

    labels: Mapping[str, str]
    value: float
    suffix: str = ""


class Family(NamedTuple):
    """A metric and its samples. `name` excludes the prefix, and `kind` is "gauge", "counter" or "histogram"."""

    name: str
    kind: str
    help: str
    samples: Sequence[Sample]


def scalar_metric(name: str, kind: str, meaning: str, value: float) -> Family:
    """Build a metric without labels."""
    return Family(name, kind, meaning, [Sample({}, value)])


def labelled_metric(
    name: str, kind: str, meaning: str, label: str, values: Iterable[tuple[object, float | None]]
) -> Family:
    """Build a metric with one label, skipping values that are None."""
    samples = [Sample({label: str(key)}, value) for key, value in values if value is not None]
    return Family(name, kind, meaning, samples)


def format_metrics(families: Iterable[Family]) -> str:
    """Format metrics in Prometheus' text format."""
    lines = []
    for name, kind, meaning, samples in families:
        lines += [f"# HELP {PREFIX}{name} {escape_text(meaning)}", f"# TYPE {PREFIX}{name} {kind}"]
        for labels, value, suffix in samples:
            pairs = ",".join(f'{label}="{escape_label_value(text)}"' for label, text in labels.items())
            lines.append(f"{PREFIX}{name}{suffix}{pairs and f'{{{pairs}}}'} {value:.15g}")
    return "\n".join(lines) + "\n"


def escape_text(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n")


def escape_label_value(text: str) -> str:
    return escape_text(text.encode(errors="replace").decode()).replace('"', r"\"")
