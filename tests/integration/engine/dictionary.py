"""The default state machine for engine tests."""

import threading

from tests.harness.waiting import HANG_S


class Dictionary:
    """`key=value` sets and returns the old value, and `!` raises. Nothing is applied while `gate` is clear."""

    def __init__(self):
        self.values = {}
        self.batches = 0
        self.indexes = []
        self.gate = threading.Event()
        self.gate.set()

    def apply(self, batch):
        self.gate.wait(4 * HANG_S)  # longer than any test waits
        self.batches += 1
        answers = []
        for command in batch:
            self.indexes.append(command.index)
            if command.data == b"!":
                raise RuntimeError("the machine was told to raise")
            key, _, value = command.data.partition(b"=")
            answers.append(self.values.get(key))
            self.values[key] = value
        return answers
