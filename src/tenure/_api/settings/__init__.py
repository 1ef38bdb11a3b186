"""Settings objects. `proxy.py` has what `store.settings` returns, and `live.py` the task that keeps it current."""
