"""Writes and parses a schedule as editable text, in the data-driven test runner's scenario format.

    # a description of the scenario
    world seed=1 members=3 keys=1 until=228.784000
    1.000000 partition 1 until=500.000000
    2.500000 client 0 set 7 key 0 at 2 until=300.000000 #12
    3.000000 drop 1->2 App
    ----
    3 decisions

    run
    ----
    nothing found

    run without=(H11)
    ----
    found: a lease read is served where not everything applied elsewhere is applied

Times are in simulated milliseconds since the start of the run. The `world` line lists the profile fields that differ
from their defaults. It is followed by one line per decision, in any order:

- A fault gives its kind and member, followed by options: `other=`, `to=` (transfer target), `direction=out|in`,
  `from=`, `until=`, `lasts=` (length of a pause or lease extension delay), `by=` (size of a clock jump), `rate=` (in
  ppm) and `reading=` (clock reading after a reboot). A crash loses all unsynced writes, unless `luck=` keeps some.
- A membership change looks like `change 1 (add 4, remove 2) transition=explicit`.
- A client call may end with its id from the recorded run, such as `#12`, which seeds the call's random choices.
- `drop`, `duplicate` and `hold ... lasts=` affect the next message of the given type on the given link.
"""

import dataclasses
import importlib
import re
from typing import Any
lazy from collections.abc import Iterable, Mapping

from tenure.sim.machines import NOT_LINEARIZABLE, UNDECIDED
from tenure.sim.profile import FAULTS, Profile
from tenure.sim.schedule import (
    ABSENT,
    DIRECTIONS,
    DROPPED,
    DUPLICATED,
    EVERYBODY,
    HELD,
    START_NS,
    TRANSITIONS,
    Call,
    Fate,
    Fault,
    Schedule,
)
lazy from tenure.sim.simulation import SimulationReport

__all__ = ["BadScenario", "outcome", "read_world", "render"]

NOTHING_FOUND = "nothing found"
DURATION_OPTION_BY_KIND = {"pause": "lasts", "late_extension": "lasts", "clock_jump": "by", "slow_link": "append"}
MESSAGE_FAULTS = {"drop": DROPPED, "duplicate": DUPLICATED, "hold": HELD}
# Calls without an explicit `#id` are numbered from here.
FIRST_IMPLICIT_CALL_ID = 1 << 40

FAULT = re.compile(r"(?P<kind>[a-z-]+) (?P<member>\d+)(?: \((?P<changes>[^)]*)\))?(?P<rest>.*)")
CALL = re.compile(
    r"client (?P<client>\d+) (?:(?P<kind>set|incr) (?P<value>-?\d+)|cas (?P<expected>-?\d+|absent)->(?P<new>-?\d+)"
    r"|(?P<bare>get|del)) key (?P<key>\d+)(?: by (?P<via>\w+))? at (?P<target>\d+)"
    r" until=(?P<until>[\d.]+)(?: #(?P<id>\d+))?"
)
MESSAGE_FAULT = re.compile(r"(?P<what>[a-z+]+) (?P<from>\d+)->(?P<to>\d+) (?P<type>\w+)(?P<rest>.*)")


class BadScenario(ValueError):
    """A scenario line that cannot be parsed."""


# ---- writing


def clock(at_ns: int) -> str:
    """Format a time as milliseconds since the start."""
    return format_span(at_ns - START_NS)


def format_span(ns: int) -> str:
    """Format a duration in milliseconds, with nanosecond precision."""
    sign = "-" if ns < 0 else ""
    whole, part = divmod(abs(ns), 1_000_000)
    return f"{sign}{whole}.{part:06d}"


def format_fault(fault: Fault) -> str:
    """Format a fault, leaving out default values."""
    words = [clock(fault.at_ns), fault.kind.replace("_", "-"), str(fault.member)]
    if fault.kind == "change":
        words.append(f"({', '.join(fault.changes)})")
        if fault.transition != "auto":
            words.append(f"transition={fault.transition}")
        return " ".join(words)
    if fault.other != EVERYBODY:
        words.append(f"{'to' if fault.kind == 'transfer' else 'other'}={fault.other}")
    if fault.direction != "both":
        words.append(f"direction={fault.direction}")
    if fault.from_ns not in (0, fault.at_ns):
        words.append(f"from={clock(fault.from_ns)}")
    if fault.until_ns:
        words.append(f"until={clock(fault.until_ns)}")
    if fault.kind in DURATION_OPTION_BY_KIND and (fault.value or fault.kind != "slow_link"):
        words.append(f"{DURATION_OPTION_BY_KIND[fault.kind]}={format_span(fault.value)}")
    elif fault.kind == "crash" and fault.value & 1:
        words.append(f"luck={fault.value}")
    if fault.rate_ppm:
        words.append(f"rate={fault.rate_ppm}")
    if fault.reading_ns:
        words.append(f"reading={format_span(fault.reading_ns)}")
    return " ".join(words)


def format_call(call: Call) -> str:
    """Format a client's call."""
    request = call.kind
    if call.kind in ("set", "incr"):
        request += f" {call.value}"
    elif call.kind == "cas":
        request += f" {'absent' if call.expected == ABSENT else call.expected}->{call.value}"
    via = f" by {call.via}" if call.kind == "get" else ""
    return (
        f"{clock(call.at_ns)} client {call.client} {request} key {call.key}{via} at {call.target}"
        f" until={clock(call.deadline_ns)} #{call.id}"
    )


def format_message_fault(fault: Fate) -> str:
    """Format a message fault."""
    action = (
        "drop" if fault.what & DROPPED else "+".join(name for name, bit in MESSAGE_FAULTS.items() if fault.what & bit)
    )
    lasts = f" lasts={format_span(fault.held_ns)}" if fault.what & HELD and not fault.what & DROPPED else ""
    nth = f" nth={fault.nth}" if fault.nth else ""
    return f"{clock(fault.at_ns)} {action} {fault.from_}->{fault.to} {fault.type}{lasts}{nth}"


def line(one: Fault | Call | Fate) -> str:
    """Format a fault, client call or message fault as one line."""
    if isinstance(one, Fault):
        return format_fault(one)
    return format_call(one) if isinstance(one, Call) else format_message_fault(one)


def outcome(report: SimulationReport) -> str:
    """Describe a run's first violation for a scenario file. Times and numbers are omitted, so the text is stable."""
    if report.ok:
        return NOTHING_FOUND
    if not report.violations:
        return f"found: {UNDECIDED}"
    return f"found: {getattr(report.violations[0], 'what', NOT_LINEARIZABLE)}"


def render(schedule: Schedule, *, about: Iterable[str] = (), expected: str = "", workload: str = "") -> str:
    """Format a schedule as a scenario.

    `expected` is the outcome of a run with the guards off. `workload` names the user's workload, as "module:name".
    """
    usual, profile = Profile(), schedule.profile
    options = [f"seed={schedule.seed}"]
    options += [
        f"{field.name}={getattr(profile, field.name)}"
        for field in dataclasses.fields(Profile)
        if getattr(profile, field.name) != getattr(usual, field.name) or field.name == "members"
    ]
    if not schedule.invariants:
        options.append("judge=history")
    if workload:
        options.append(f"workload={workload}")
    options.append(f"until={clock(schedule.end_ns)}")
    decisions: list[Fault | Call | Fate] = [*schedule.faults, *schedule.calls, *schedule.fates]
    decisions.sort(key=lambda one: one.at_ns)
    parts = [*(f"# {text}" for text in about), f"world {' '.join(options)}", *map(line, decisions)]
    parts += ["----", f"{len(decisions)} decisions", "", "run", "----", NOTHING_FOUND, ""]
    if schedule.guards_off and expected:
        parts += [f"run without=({', '.join(schedule.guards_off)})", "----", expected, ""]
    return "\n".join(parts)


# ---- reading


def parse_duration_ns(text: str) -> int:
    """Parse a duration given in milliseconds."""
    if not re.fullmatch(r"-?\d+(\.\d{1,6})?", text):
        raise BadScenario(f"not a number of milliseconds: {text!r}")
    whole, _, part = text.lstrip("-").partition(".")
    return (int(whole) * 1_000_000 + int(part.ljust(6, "0"))) * (-1 if text.startswith("-") else 1)


def instant(text: str) -> int:
    """Parse a time given in milliseconds since the start."""
    return START_NS + parse_duration_ns(text)


def parse_options(rest: str, known: Iterable[str]) -> dict[str, str]:
    """Parse `key=value` words. Raises BadScenario for a key that is not in `known`."""
    options = {}
    for word in rest.split():
        key, equals, value = word.partition("=")
        if not equals or key not in known:
            raise BadScenario(f"unknown option {word!r}")
        options[key] = value
    return options


def parse_fault(at_ns: int, text: str) -> Fault | None:
    """Parse a fault line. Returns None for any other line."""
    match = FAULT.fullmatch(text)
    kind = match["kind"].replace("-", "_") if match else ""
    if match is None or kind not in FAULTS:
        return None
    member = int(match["member"])
    if kind == "change":
        options = parse_options(match["rest"], ("transition",))
        if options.get("transition", "auto") not in TRANSITIONS:
            raise BadScenario(f"transition must be one of {', '.join(TRANSITIONS)}")
        changes = [step.strip() for step in (match["changes"] or "").split(",") if step.strip()]
        return Fault.membership(at_ns, member, *changes, transition=options.get("transition", "auto"))
    lasting = DURATION_OPTION_BY_KIND.get(kind, "luck")
    options = parse_options(match["rest"], ("other", "to", "direction", "from", "until", lasting, "rate", "reading"))
    direction = options.get("direction", "both")
    if direction not in DIRECTIONS:
        raise BadScenario(f"direction must be one of {', '.join(DIRECTIONS)}")
    value = options.get(lasting, "0")
    return Fault(
        kind=kind,
        at_ns=at_ns,
        member=member,
        other=int(options.get("to", options.get("other", EVERYBODY))),
        direction=direction,
        from_ns=instant(options["from"]) if "from" in options else at_ns,
        until_ns=instant(options["until"]) if "until" in options else 0,
        value=int(value) if lasting == "luck" else parse_duration_ns(value),
        rate_ppm=int(options.get("rate", 0)),
        reading_ns=parse_duration_ns(options.get("reading", "0")),
    )


def parse_call(at_ns: int, text: str, number: int) -> Call | None:
    """Parse a call line. Returns None for any other line."""
    match = CALL.fullmatch(text)
    if match is None:
        return None
    kind = match["kind"] or match["bare"] or "cas"
    expected = match["expected"] or "0"
    return Call(
        id=int(match["id"] or FIRST_IMPLICIT_CALL_ID + number),
        client=int(match["client"]),
        at_ns=at_ns,
        deadline_ns=instant(match["until"]),
        kind=kind,
        key=int(match["key"]),
        value=int(match["value"] or match["new"] or 0),
        expected=ABSENT if expected == "absent" else int(expected),
        via=match["via"] or ("log" if kind != "get" else "read_index"),
        target=int(match["target"]),
    )


def parse_message_fault(at_ns: int, text: str) -> Fate | None:
    """Parse a message fault line. Returns None for any other line."""
    match = MESSAGE_FAULT.fullmatch(text)
    if match is None or not set(match["what"].split("+")) <= set(MESSAGE_FAULTS):
        return None
    given = parse_options(match["rest"], ("lasts", "nth"))
    return Fate(
        at_ns=at_ns,
        from_=int(match["from"]),
        to=int(match["to"]),
        type=match["type"],
        what=sum(MESSAGE_FAULTS[word] for word in match["what"].split("+")),
        held_ns=parse_duration_ns(given.get("lasts", "0")),
        nth=int(given.get("nth", 0)),
    )


def read_world(options: Mapping[str, str], lines: Iterable[str]) -> Schedule:
    """Parse a `world` command's options and lines into a schedule. Raises BadScenario for invalid input."""
    given = dict(options)
    try:
        seed, end_ns = int(given.pop("seed", "1")), instant(given.pop("until"))
    except KeyError:
        raise BadScenario("the world line needs until=<milliseconds>") from None
    judge, workload = given.pop("judge", "all"), given.pop("workload", "")
    known = {field.name: field.type for field in dataclasses.fields(Profile)}
    if unknown := set(given) - set(known):
        raise BadScenario(f"unknown profile fields: {', '.join(sorted(unknown))}")
    fields: dict[str, Any] = {
        name: value == "True" if known[name] is bool else int(value) for name, value in given.items()
    }
    decisions: dict[type, list[Any]] = {Fault: [], Call: [], Fate: []}
    for number, text in enumerate(lines):
        time, _, rest = " ".join(text.split()).partition(" ")
        at_ns = instant(time)
        decision = parse_call(at_ns, rest, number) or parse_message_fault(at_ns, rest) or parse_fault(at_ns, rest)
        if decision is None:
            raise BadScenario(f"cannot parse this line: {text!r}")
        decisions[type(decision)].append(decision)
    return Schedule(
        seed=seed,
        profile=Profile(**fields),
        invariants=judge != "history",
        end_ns=end_ns,
        faults=tuple(decisions[Fault]),
        calls=tuple(decisions[Call]),
        fates=tuple(decisions[Fate]),
        workload=named(workload) if workload else None,
    )


def named(where: str) -> Any:
    """Import the object named by `module:name`."""
    module, _, name = where.partition(":")
    return getattr(importlib.import_module(module), name)
