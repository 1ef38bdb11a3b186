"""The random choices of one fault."""

import random


class Choices(random.Random):
    def __init__(self, seed: str, longest_s: float) -> None:
        super().__init__(seed)
        self._longest_s = longest_s

    def duration_s(self) -> float:
        """Return how long a fault lasts. Most durations are near the product's timeouts."""
        return self.choice([0.05, 0.3, 0.9, 1.3, 2.5, 5, self._longest_s]) * self.uniform(0.7, 1.3)

    def downtime_s(self) -> float:
        return self.choice([0.01, self.duration_s()])
