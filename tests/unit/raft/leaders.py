"""Drives a leader's core by acknowledging its entries."""

from typing import Any

from tenure._dev.raft.changes import Change
from tenure._dev.raft.node import Message, RawNode

from .members import MS, NOW, elect, flush, member

PROMISE = {"promise_ns": 900 * MS}


def changes(text: str) -> list[Change]:
    return [Change(word[0], int(word[1:])) for word in text.split()]


def acknowledge(node: RawNode, *members: int, now_ns: int = NOW, **fields: Any) -> None:
    """Have `members` acknowledge the leader's whole log."""
    for each in members:
        node.step(
            Message("MsgAppResp", from_=each, to=node.id, term=node.term, index=node.last_index, **fields), now_ns
        )


def leader(**options: Any) -> RawNode:
    """Leader of term 2 with its first entry, 11, committed and applied everywhere."""
    node = member(**options)
    elect(node)
    settle(node)
    return node


def settle(node: RawNode, *members: int, **fields: Any) -> list[Message]:
    """Have `members` (default: all) acknowledge until all is committed. Return the sent messages."""
    sent = flush(node)
    while node.role == "StateLeader" and node.commit < node.last_index:
        before = node.commit
        acknowledge(node, *(members or [each for each in node.progress if each != node.id]), **fields)
        sent += flush(node)
        assert node.commit > before, "nothing is committed"
    return sent


def change(node: RawNode, text: str, **options: Any) -> str | None:
    return node.propose_conf_change(changes(text), NOW, **options)
