"""A pure-Python, in-process store. Used for `memory://`, and for the sandbox if the compiled core is missing.

This package also serves as the compiled store's specification, so it favours clarity over speed. It supports only the
requests that `_api` sends. `tests/unit/store/test_specification.py` compares the replies of both stores.
"""
