"""A store in one process, in plain Python: for `memory://`, and for the sandbox where the compiled core is missing.

It is also the compiled store's specification, so it prefers the obvious to the fast. It evaluates the requests that
`_api` makes and no others. `tests/unit/store/test_specification.py` sends them to both stores, and compares.
"""
