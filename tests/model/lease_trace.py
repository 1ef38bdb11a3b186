"""Formats traces of the lease model. Each step becomes a sentence, followed by the changed members' new states.

Members are named A to D. A log entry is shown as its term. A membership change also shows the resulting configuration,
`{voters}|{outgoing voters}`.
"""

from typing import TypedDict

from tenure._dev.proof.model_search import CHANGES

__all__ = ["MemberView", "StateView", "Trace", "format_trace"]


class MemberView(TypedDict):
    """A member's state at one step of a trace. Deadlines are expressed as the time remaining on the member's clock.

    A log entry is a tuple of its term and, for a membership change, the masks of voters, outgoing voters and learners.
    """

    term: int
    role: str
    log: list[tuple[int, ...]]
    commit: int
    applied: int
    lease: int
    lease_term: int
    promise: int
    promise_holder: int  # the member to which the promise was made
    promise_term: int
    grant: int
    given: list[int]  # the time left on the grant given to each member


class StateView(TypedDict):
    """The state of the whole model at one step of a trace."""

    members: list[MemberView]
    shown: int
    committed: list[tuple[int, ...]]


Trace = list[tuple[str, tuple[int, int, int, int], StateView]]
"""The steps of a trace: the action, its arguments, and the resulting state."""

_MEMBER_NAMES = "ABCD"


def _format_set(mask: int) -> str:
    return "{" + "".join(_MEMBER_NAMES[i] for i in range(len(_MEMBER_NAMES)) if mask >> i & 1) + "}"


def _format_entry(entry: tuple[int, ...]) -> str:
    if len(entry) == 1:
        return str(entry[0])
    term, voters, outgoing, learners = entry
    joint = f"|{_format_set(outgoing)}" if outgoing else ""
    learning = f" learners {_format_set(learners)}" if learners else ""
    return f"{term}:{_format_set(voters)}{joint}{learning}"


def _format_member(i: int, m: MemberView) -> str:
    log = " ".join(_format_entry(entry) for entry in m["log"])
    text = (
        f"{_MEMBER_NAMES[i]} {m['role']:9} of term {m['term']}, log [{log}], "
        f"committed {m['commit']}, applied {m['applied']}"
    )
    if m["promise"]:
        recipient = "from before a restart" if m["promise_holder"] < 0 else f"to {_MEMBER_NAMES[m['promise_holder']]}"
        text += f", promise {recipient} (term {m['promise_term']}): {m['promise']} left"
    if m["lease"]:
        left = "without end" if m["lease"] == 255 else f"{m['lease']} left"
        text += f", LEASE of term {m['lease_term']}: {left}"
    if m["grant"]:
        text += f", GRANT: {m['grant']} left"
    return text + "".join(
        f", bound by {_MEMBER_NAMES[p]}'s grant: {left} left" for p, left in enumerate(m["given"]) if left
    )


def _format_tick(code: int) -> str:
    fast = [_MEMBER_NAMES[i] for i in range(4) if code >> 2 * i & 3 == 1]
    still = [_MEMBER_NAMES[i] for i in range(4) if code >> 2 * i & 3 == 2]
    fast_text = f"; fast: {', '.join(fast)}" if fast else ""
    still_text = f"; missed by {', '.join(still)}" if still else ""
    return f"time passes: 8 units, 7 on a slow clock, 9 on a fast one{fast_text}{still_text}"


def _format_receive(a: str, term: int, count: int, promises: int) -> str:
    message = f"the append of term {term} up to entry {count}" if count else f"a heartbeat of term {term}"
    return f"{a} gets {message}" + (", promises, and replies" if promises else ", cannot read its clock, and replies")


def _format_action(kind: str, numbers: tuple[int, int, int, int]) -> str:
    a = _MEMBER_NAMES[numbers[0]] if numbers[0] < len(_MEMBER_NAMES) else "?"
    b = _MEMBER_NAMES[numbers[1]] if numbers[1] < len(_MEMBER_NAMES) else "?"
    n = numbers[1]
    match kind:
        case "start":
            return "A leads term 1; its first entry, before those of the log, is applied everywhere"
        case "tick":
            return _format_tick(numbers[0])
        case "receive":
            return _format_receive(a, n, numbers[2], numbers[3])
        case "step_down":
            return f"{a} steps down" + (f" and releases {_MEMBER_NAMES[n - 1]} to take over" if n else "")
        case "broadcast":
            return f"{a} reads its clock and sends its append" + (", without a commit index" if n else "")
        case "propose":
            whom = f" ({_MEMBER_NAMES[numbers[2]]})" if CHANGES[n] != "joint-grow" else ""
            return f"{a} proposes the change {CHANGES[n]}{whom}"
    return {
        "campaign": f"{a} campaigns",
        "vote": f"{a} votes for {b}",
        "refuse": f"{a} hears of {b}'s term and refuses its vote: its own log is ahead",
        "win": f"{a} has the votes and leads",
        "learn": f"{a} hears of {b}'s term",
        "reply": f"{a} gets {b}'s reply",
        "commit": f"{a} knows entry {n} to be committed",
        "apply": f"{a} applies entry {n}",
        "write": f"{a} appends a write",
        "transfer": f"{a} transfers: TimeoutNow to {b}",
        "abort": f"{a} gives the transfer up",
        "timeout_now": f"{a} gets TimeoutNow of term {n} and campaigns",
        "restart": f"{a} crashes and starts again",
        "persist": f"{a}'s bound of promises is durable",
        "leave": f"{a} proposes to leave the joint configuration",
        "forget": f"{a} forgets its leader, and its promise",
        "capture": f"{a} computes an extension of its lease",
        "complete": f"{a} makes the extension that it computed",
        "call": f"a read is called at {a}" if numbers[0] < len(_MEMBER_NAMES) else "a read is called",
        "check": f"it finds the word of {a} valid",
        "load": f"it loads the applied index of {a}",
        "wipe": f"{a} is started in an emptied directory",
        "give": f"{a} gives {b} a grant",
        "clear": f"{a} clears its grant word, and tells {b}",
        "accept": f"{a} accepts a late copy of its grant",
    }[kind]


def format_trace(trace: Trace) -> list[str]:
    """Format each step, followed by the new state of the members that it changed."""
    lines = []
    before: list[MemberView] = []
    for number, (kind, numbers, state) in enumerate(trace):
        lines.append(f"{number:3}. {_format_action(kind, numbers)}")
        for i, member in enumerate(state["members"]):
            if not before or before[i] != member:
                lines.append(f"       {_format_member(i, member)}")
        before = state["members"]
    return lines
