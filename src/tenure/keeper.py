"""`python -m tenure.keeper DIRECTORY` holds the member of a shared store. tenure starts it; see docs/workers.md."""

from tenure.coordinator.sharing.keeping import main

__all__: list[str] = []

if __name__ == "__main__":
    main()
