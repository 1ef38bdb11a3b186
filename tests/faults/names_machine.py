"""The state machine for `test_python_machines.py`."""

from tenure.errors import Refused


class Names:
    """A list of names. `-NAME` is rejected; `!NAME` raises after being added."""

    def __init__(self) -> None:
        self.names: list[str] = []

    def apply(self, batch):
        return [self.one(command.data.decode()) for command in batch]

    def one(self, name: str) -> None:
        if name.startswith("-"):
            raise Refused(name)
        self.names.append(name)
        if name.startswith("!"):
            raise ZeroDivisionError(name)

    def snapshot(self):
        return (name.encode() for name in self.names)

    def restore(self, pieces):
        self.names = [piece.decode() for piece in pieces]
