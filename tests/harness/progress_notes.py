"""Records what an import or export reports."""


class Notes(list):
    """A `Progress` that keeps the notes."""

    note = list.append

    def begin(self, activity, total=None):
        self.activity = activity

    def advance(self, amount):
        assert amount >= 0
