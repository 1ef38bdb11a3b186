"""`python -m tenure.keeper DIRECTORY` holds the member of a shared store. tenure starts it; see docs/workers.md."""

import gc

__all__: list[str] = []

if __name__ == "__main__":
    gc.disable()  # calls wait for this process, and its imports leave nothing to collect
    from tenure._shared.keeper import main

    gc.freeze()
    gc.enable()
    main()
