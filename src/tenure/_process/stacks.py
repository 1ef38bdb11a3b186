"""What this process is doing now. Servers do not announce themselves, but their frames show them."""

from __future__ import annotations

import sys
import traceback
from typing import TYPE_CHECKING

from tenure._process.greenlets import application_hub, gevent_monkey

if TYPE_CHECKING:
    from types import FrameType

__all__ = ["calls_in", "module_of", "running_frames", "stack_of"]


def stack_of(top: FrameType | None) -> list[FrameType]:
    """Return a frame and its callers."""
    return [] if top is None else [frame for frame, _ in traceback.walk_stack(top)]


def module_of(frame: FrameType) -> str:
    """Return the name of the module whose code a frame runs."""
    return str(frame.f_globals.get("__name__"))


def running_frames() -> list[FrameType]:
    """Return the frames of all OS threads, and under gevent those of the main greenlet, which may be suspended."""
    tops: list[FrameType | None] = [*sys._current_frames().values()]
    if gevent_monkey() is not None and (hub := application_hub()) is not None:
        tops.append(hub.parent.gr_frame)
    return [frame for top in tops for frame in stack_of(top)]


def calls_in(module: str, frames: list[FrameType]) -> set[str]:
    """Return the names of the module's functions among `frames`."""
    return {frame.f_code.co_name for frame in frames if module_of(frame) == module}
