"""Servers import this module by themselves. One process of all instances makes each run."""

import tenure
from tenure.django import store


@store.every("00:00", name="close the day")
def close_the_day(run: tenure.Run) -> None:
    """Note how many visits the site had until this midnight."""
    store[f"days/{run.due:%Y-%m-%d}"] = store.get("visits", b"0")
