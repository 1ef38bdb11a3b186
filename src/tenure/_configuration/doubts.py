"""Reports what is probably a mistake in a configuration that still works.

A report is a log record, unless the caller collects the reports, as Django's checks do. No report shows a value, since
any value may be a secret.
"""

from __future__ import annotations

import contextlib
import logging
import re
from collections.abc import Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["check_text", "collected", "report"]

logger = get_logger("tenure.engine")

PLACEHOLDER = re.compile(
    r"\$\{[^}]*\}|\$\([^)]*\)|\{\{.*\}\}"  # of shells, Kubernetes and templates
    r"|(?<![^:=/@,\"'])(\$[A-Z_][A-Z0-9_]+|%[A-Z_]{3,}%|<[A-Za-z][\w -]+>)(?![^:/@,\"'])"  # only as a whole part
    r"|^(\$[a-z_]+|(?i:(change|replace)[-_]?me))$"
)
COMMENT = re.compile(r"\s#")

collector: ContextVar[list[str] | None] = ContextVar("collector", default=None)


def report(message: str, level: int = logging.WARNING) -> None:
    """Log a message, or add it to the caller's collection."""
    if (messages := collector.get()) is None:
        logger.log(level, "%s", message)
    elif message not in messages:
        messages.append(message)


@contextlib.contextmanager
def collected() -> Iterator[list[str]]:
    """Yield the list that gets the reports of this block, in place of the log."""
    messages: list[str] = []
    token = collector.set(messages)
    try:
        yield messages
    finally:
        collector.reset(token)


def check_text(name: str, value: object) -> None:
    """Report a placeholder or a comment in a text, or in the texts of a table. The value stays as it is."""
    if isinstance(value, Mapping):
        for key, one in value.items():
            check_text(f"{name}.{key}", one)
    elif isinstance(value, str):
        lines = value.splitlines()
        if len(lines) > 1:  # a secret has the text of a file, which may have lines of comments
            lines = [line for line in lines if not line.lstrip().startswith("#")]
        if any(PLACEHOLDER.search(line.strip()) for line in lines):
            report(f"{name} seems to have a placeholder, and is used as typed: write the value itself")
        elif any(map(COMMENT.search, lines)):
            report(f"{name} seems to end with a comment, and is used as typed: put the comment on a line of its own")
