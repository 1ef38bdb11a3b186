"""Live settings. `proxy.py` defines the object that `store.settings` returns, and `live.py` keeps it up to date."""
