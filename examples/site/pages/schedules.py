"""Scheduled jobs, imported automatically by servers. Each run happens in only one process."""

import tenure
from tenure.django import store


@store.every("00:00", name="close the day")
def close_the_day(run: tenure.Run) -> None:
    """Record the total visit count at midnight."""
    store[f"days/{run.due:%Y-%m-%d}"] = store.get("visits", b"0")
