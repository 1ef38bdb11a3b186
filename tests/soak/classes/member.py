"""Runs a generated class, replicated or not, and answers requests on stdin."""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import enum
import importlib
import json
import logging
import os
import sys
import threading
import types

from sortedcontainers import SortedList

from tenure._dev import file_faults
from tenure.config import Config
from tenure.errors import CommandFailed, InvalidArgument, TenureError
from tenure.replicated import Replicated


def fields_of(value: object) -> list[str]:
    if dataclasses.is_dataclass(value):
        return [field.name for field in dataclasses.fields(value)]
    cls = type(value)
    return [field.name for field in getattr(cls, "__attrs_attrs__", ())] or list(getattr(cls, "model_fields", ()))


def described(value: object, seen: dict[int, int]) -> object:
    """Describe a value's types, contents and aliasing. Fields added by later versions appear only if wrong."""
    if isinstance(value, enum.Enum | int | str | None):
        return repr(value)
    if isinstance(value, set | frozenset):
        return sorted((described(one, {}) if not hasattr(one, "key") else one.key for one in value), key=repr)
    if isinstance(value, tuple):
        return [described(one, seen) for one in value]
    if isinstance(value, types.MethodType):
        return [value.__name__, described(value.__self__, seen)]
    if id(value) in seen:
        return f"object {seen[id(value)]}"
    seen[id(value)] = len(seen)
    if isinstance(value, dict):
        parts = dict(value)
    elif isinstance(value, list | collections.deque | SortedList):
        parts = dict(enumerate(value))
    elif names := fields_of(value):
        parts = {name: getattr(value, name) for name in names}
        parts = {name: one for name, one in parts.items() if not (name.startswith("note") and one in ("none", []))}
    else:
        parts = vars(value) | ({"text": str(value), "args": value.args} if isinstance(value, Exception) else {})
    return [type(value).__name__, [[str(name), described(one, seen)] for name, one in parts.items()]]


def main(given: dict) -> None:
    program = importlib.import_module("program")
    member = None
    if "directory" in given:
        logging.basicConfig(level=logging.INFO)
        file_faults.configure(os.environ["TENURE_STORAGE_FAULTS"])
        members, config = {int(id): address for id, address in given["members"].items()}, Config(**given["config"])
        member = Replicated(
            program.State, given["directory"], cluster="drawn", member_id=given["id"], members=members, config=config
        )
    plain = program.State()
    if has_local := hasattr(plain, "listeners"):
        plain.listeners.append(print)
        plain.TABLE["used"] = True

    def state_of(state: object) -> object:
        seen = {id(state): 0}
        parts = {name: described(getattr(state, name), seen) for name in (*given["names"], "calls")}
        if has_local:
            parts["local"] = [len(state.listeners), {"version": program.FIELDS, "used": True} == state.TABLE]
        return parts

    def call(name: str, key: str, n: int, ending: str, pause_s: float = 0) -> object:
        method, arguments = getattr(program.State, name), (key, n, program.Item(key, n=n), ending, pause_s)
        try:
            if member is None:
                return "rolled back" if ending == "fails" else described(method(plain, *arguments), {})
            return described(member.call(method, *arguments), {})
        except CommandFailed as error:
            is_explained = f"ZeroDivisionError: {key}" in str(error) or not given["names_exceptions"]
            return "rolled back" if is_explained else str(error)
        except (program.Full, program.Missing) as error:
            return [type(error).__name__, str(error), vars(error)]

    def fail_in_background(*arguments: object) -> None:
        with contextlib.suppress(TenureError):
            call(*arguments)

    def leave_failing(name: str) -> None:
        """Start five failing calls and wait until they are in the log."""
        goal = member.engine.status().last_index + 5
        for _ in range(5):
            threading.Thread(target=fail_in_background, args=(name, "a", 1, "fails", 0.1), daemon=True).start()
        while member.engine.status().last_index < goal:
            program.time.sleep(0.002)

    def snapshot() -> bool:
        member.engine.linearizable_read()
        with contextlib.suppress(InvalidArgument):
            return bool(member.engine.take_snapshot())
        return False

    requests = {
        "call": call,
        "state": lambda: state_of(plain) if member is None else member.read(state_of),
        "snapshot": snapshot,
        "leave_failing": leave_failing,
        "votes": lambda: member.engine.member_id in (now := member.engine.configuration()).voters and not now.joint,
        "step": lambda step: setattr(program, "STEP", step),
        "bias": lambda bias: setattr(program, "BIAS", bias),
        "close": lambda: member.close(timeout=member.engine.config.call_timeout_s),
    }
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        print(json.dumps(requests[name](*arguments)), flush=True)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
