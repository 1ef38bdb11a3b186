"""Checks whether the configured peers have already formed a group.

The check cannot use the member's real id, because the leader would replace a voter that connects without its data.
Instead, a temporary host connects with an id that no group uses. Each peer rejects the connection, and the rejection
says whether that peer belongs to a group.
"""

import contextlib
import dataclasses
import tempfile
import time
from pathlib import Path
lazy import logging

from tenure._process.clock import monotonic_s
from tenure._process.fork_gate import get_logger
from tenure._process.streams import fill_standard_streams
from tenure._store.machine import KeyValueMachine
from tenure.config import checked_config
from tenure.engine._directory.cluster_name import UNNAMED
from tenure.engine._directory.members_file import make_parents
from tenure.engine._membership.status import PROBE_ID
from tenure.engine.native import NativeEngine
lazy from tenure.engine._arguments import MemberArguments

logger = get_logger("tenure.engine")

REPLY_TIMEOUT_S = 3.0
POLL_INTERVAL_S = 0.05


class Probe(contextlib.ExitStack):
    """A temporary host that keeps dialling the peers until it is closed."""

    def __init__(self, given: MemberArguments, spare: str) -> None:
        """Start probing. `spare` is the fallback if no temporary directory is writable, as in some containers."""
        super().__init__()
        members = dict(given.members or {})
        self._others = members.keys() - {given.member_id or 1}
        fill_standard_streams()
        with contextlib.ExitStack() as stack:
            logger.addFilter(is_not_about_probe)
            self._engine = NativeEngine(
                KeyValueMachine(),
                directory=stack.enter_context(temporary_directory(spare)),
                cluster_id=UNNAMED if given.cluster is None else given.cluster,
                member_id=PROBE_ID,
                members=members | {PROBE_ID: "127.0.0.1:0"},
                bootstrap=list(members),
                config=dataclasses.replace(checked_config(given.config), tells_address=False),
            )
            stack.callback(self._engine.close, graceful=False)
            self.push(stack.pop_all())

    def sees_group(self) -> bool:
        """Whether a peer has recently replied that it belongs to an existing group."""
        return any(notice.code == "outside" for notice in self._engine.status().notices)

    def await_answers(self) -> bool:
        """Wait briefly for all peers to answer. Returns whether any of them belongs to a group."""
        deadline = monotonic_s() + REPLY_TIMEOUT_S
        while not self.sees_group() and monotonic_s() < deadline:
            refusals = [notice for notice in self._engine.status().notices if notice.code == "refused"]
            if self._others <= {id for notice in refusals for id in notice.members}:
                break
            time.sleep(POLL_INTERVAL_S)
        return self.sees_group()


def temporary_directory(spare: str) -> tempfile.TemporaryDirectory[str]:
    try:
        return tempfile.TemporaryDirectory(prefix="tenure-probe-")
    except OSError:
        make_parents(spare)
        Path(spare).mkdir(0o700, exist_ok=True)
        return tempfile.TemporaryDirectory(prefix="probe-", dir=spare)


def is_not_about_probe(record: logging.LogRecord) -> bool:
    """Filter out log records about the probe, since they would advise the operator to add it as a member."""
    return str(PROBE_ID) not in record.getMessage()
