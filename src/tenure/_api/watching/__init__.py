"""Watches. `faces.py` has the iterators, and `watchers.py` the task that reads the changes once for a whole process."""

from tenure._api.watching.faces import AsyncWatch, Watch

__all__ = ["AsyncWatch", "Watch"]
