"""A linearizability checker for any user-supplied sequential model.

Unlike `tenure.sim.linearizability`, which only checks registers, this checker takes a model from the user: an initial
state, and a step function that maps a state and a request to the next state and a result.

It uses Wing and Gong's algorithm, with Lowe's memoization of visited states. The search builds a sequential order one
operation at a time. An operation can come next if it was called before any remaining operation returned, and the model
produces its recorded result. If the order in the Raft log is known, it is tried first, purely as an optimization.

A client that pipelines requests expects them to take effect in the order sent, although their intervals overlap.
`Asked.turn` records that order.
"""

from dataclasses import dataclass
from typing import Any, Protocol
lazy from collections.abc import Hashable, Iterable, Iterator, Sequence

__all__ = ["Asked", "SequentialModel", "Stuck", "explain_history"]


class SequentialModel(Protocol):
    """A sequential specification that gives the correct answer to each request.

    An optional method `partition(data) -> Hashable` names the part of the state that a request uses. Parts are then
    checked separately, which is much faster. Each request must use only one part.
    """

    def initial(self) -> Hashable:
        """Return the initial state. With `partition`, return the initial state of one part."""
        ...

    def step(self, state: Any, data: bytes) -> tuple[Hashable, bytes | None]:
        """Apply the request `data` to `state`, and return the new state and the answer."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """One operation. If `ret_ns` is None, its outcome is unknown and `answer` is ignored.

    When several operations could come next, the search tries the one with the lowest `place` first.

    `turn`, if set, numbers a client's requests in the order sent. A request must take effect after that client's
    earlier answered requests, so a read never sees the effect of a later request on its own connection.
    """

    client: int
    data: bytes
    answer: bytes | None
    call_ns: int
    ret_ns: int | None
    place: tuple[int, bool]
    turn: int | None = None


@dataclass(frozen=True, slots=True)
class Stuck:
    """Describes a failed search, which could not fit `operation` into any valid order.

    `explained` is the length of the longest valid order. `expected` is the model's result for `operation` at that
    point.
    """

    operation: Asked
    expected: bytes | None
    explained: int
    gave_up: bool = False


def explain_history(asked: Iterable[Asked], model: SequentialModel, max_steps: int = 2_000_000) -> Stuck | None:
    """Return None if the history is linearizable under the model, or else a `Stuck` that describes the failure."""
    parts: dict[Hashable, list[Asked]] = {}
    partition = getattr(model, "partition", None)
    for operation in asked:
        parts.setdefault(partition(operation.data) if partition else None, []).append(operation)
    undecided = None
    for part in parts.values():
        stuck = Search(part, model).run(max_steps)
        if stuck is not None and not stuck.gave_up:
            return stuck
        undecided = undecided or stuck
    return undecided


class Search:
    """Searches one partition for a valid order.

    Call and return events are kept in a doubly linked list, sorted by time. In a tie, calls come before returns.
    """

    def __init__(self, operations: Sequence[Asked], model: SequentialModel) -> None:
        self.operations = operations
        self.model = model
        size = len(operations)
        events = [(operation.call_ns, 0, index) for index, operation in enumerate(operations)]
        events += [
            (operation.ret_ns, 1, index) for index, operation in enumerate(operations) if operation.ret_ns is not None
        ]
        events.sort()
        # Operation i has its call at node i and its return at node `size + i`. The last node is the list's head.
        self.head = 2 * size
        self.after = [self.head] * (2 * size + 1)
        self.before = [self.head] * (2 * size + 1)
        last = self.head
        for _, is_return, index in events:
            node = index + size * is_return
            self.after[last], self.before[node] = node, last
            last = node
        self.after[last], self.before[self.head] = self.head, last
        self.taken = bytearray(size + 1)
        self.taken[size] = True  # stands for "no earlier request"
        self.earlier = self.previous_answered()

    def previous_answered(self) -> list[int]:
        """Return, for each operation, the index of its client's previous answered one (`len(operations)` if none)."""
        size = len(self.operations)
        earlier = [size] * size
        last: dict[int, int] = {}
        turns = sorted(
            (operation.turn, index) for index, operation in enumerate(self.operations) if operation.turn is not None
        )
        for _, index in turns:
            operation = self.operations[index]
            earlier[index] = last.get(operation.client, size)
            if operation.ret_ns is not None:
                last[operation.client] = index
        return earlier

    def take(self, at: int) -> None:
        """Append an operation to the order and unlink it from the list."""
        self.taken[at] = True
        size = len(self.operations)
        for node in (at, size + at) if self.operations[at].ret_ns is not None else (at,):
            self.after[self.before[node]] = self.after[node]
            self.before[self.after[node]] = self.before[node]

    def put_back(self, at: int) -> None:
        """Undo the last `take`."""
        self.taken[at] = False
        size = len(self.operations)
        for node in (size + at, at) if self.operations[at].ret_ns is not None else (at,):
            self.after[self.before[node]] = node
            self.before[self.after[node]] = node

    def candidates(self) -> list[int]:
        """Return the operations that may come next without violating real-time order or a client's request order."""
        indexes = []
        node = self.after[self.head]
        while node < len(self.operations):
            if self.taken[self.earlier[node]]:
                indexes.append(node)
            node = self.after[node]
        indexes.sort(key=lambda at: self.operations[at].place)
        return indexes

    def first_return(self) -> int:
        """Return the remaining operation that returned first."""
        node = self.after[self.head]
        while node < len(self.operations):
            node = self.after[node]
        return node - len(self.operations)

    def run(self, max_steps: int) -> Stuck | None:
        """Search for a valid order. Returns None on success, or a `Stuck` that describes the failure."""
        operations, model = self.operations, self.model
        open_ = sum(operation.ret_ns is not None for operation in operations)
        state: Any = model.initial()
        done, steps, best = 0, 0, -1
        stuck: Stuck | None = None
        seen: set[tuple[int, Hashable]] = set()
        stack: list[tuple[int, Any, Iterator[int]]] = []
        choices = iter(self.candidates())
        while open_:
            for index in choices:
                operation = operations[index]
                steps += 1
                after, answer = model.step(state, operation.data)
                if operation.ret_ns is not None and answer != operation.answer:
                    continue
                mark = (done | 1 << index, after)
                if mark in seen:
                    continue
                seen.add(mark)
                stack.append((index, state, choices))
                self.take(index)
                state, done = after, mark[0]
                open_ -= operation.ret_ns is not None
                choices = iter(self.candidates())
                break
            else:
                if len(stack) > best:
                    best, first = len(stack), operations[self.first_return()]
                    stuck = Stuck(first, model.step(state, first.data)[1], len(stack))
                if steps > max_steps and stuck is not None:
                    return Stuck(stuck.operation, stuck.expected, stuck.explained, gave_up=True)
                if not stack:
                    return stuck
                index, state, choices = stack.pop()
                self.put_back(index)
                done &= ~(1 << index)
                open_ += operations[index].ret_ns is not None
        return None
