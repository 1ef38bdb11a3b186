"""A module that only opens the store, so that both copies of `with_lifespan.py` get the same one."""

import tenure

store = tenure.open("data", shared=True)
