"""Stack inspection helpers. The stack is the only way to find out what the application server is doing."""

import sys
import threading
import traceback
lazy from types import FrameType

from tenure._process.greenlets import application_hub, gevent_monkey


def stack_of(top: FrameType | None) -> list[FrameType]:
    """Return a frame and its callers."""
    return [] if top is None else [frame for frame, _ in traceback.walk_stack(top)]


def module_of(frame: FrameType) -> str:
    """Return the name of the module that `frame` belongs to."""
    return str(frame.f_globals.get("__name__"))


def main_stack() -> list[FrameType]:
    """Return the frames of the main thread."""
    return stack_of(sys._current_frames().get(threading.main_thread().ident or 0))


def is_called_by(frames: list[FrameType], *names: str) -> bool:
    """Whether any of `frames` belongs to one of the packages, modules or functions in `names`."""
    prefixes = tuple(f"{name}." for name in names)
    return any(f"{module_of(frame)}.{frame.f_code.co_name}.".startswith(prefixes) for frame in frames)


def is_importing_main_again() -> bool:
    """Whether `multiprocessing` is importing the parent's main module, for a child or for the fork server."""
    return is_called_by(main_stack(), "multiprocessing.spawn.prepare", "multiprocessing.spawn.import_main_path")


def running_frames() -> list[FrameType]:
    """Return the frames of all OS threads, and under gevent those of the main greenlet, which may be suspended."""
    tops: list[FrameType | None] = [*sys._current_frames().values()]
    if gevent_monkey() is not None and (hub := application_hub()) is not None:
        tops.append(hub.parent.gr_frame)
    return [frame for top in tops for frame in stack_of(top)]
