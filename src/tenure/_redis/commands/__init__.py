"""Commands that read or change the store, with one module per family."""
