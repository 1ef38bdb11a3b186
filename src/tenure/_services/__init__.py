"""The services that are built on the store's calls: locks, settings, caching, rate limits, schedules and records.

Each has a package. `_keyvalue` adds their methods to the store, and `_api` knows nothing of them. `registry` starts and
stops the ones that work in the background. The terms that `_api` defines apply here too.
"""
