"""The copy-on-write tree of a store, and the memory that holds its versions."""
