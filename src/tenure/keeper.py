"""`python -m tenure.keeper DIRECTORY` runs the member of a shared store. tenure starts it; see docs/workers.md."""

import gc

__all__: list[str] = []

if __name__ == "__main__":
    gc.disable()  # speeds up startup, which callers are waiting for; the imports create no garbage
    from tenure._shared.keeper import main

    gc.freeze()
    gc.enable()
    main()
