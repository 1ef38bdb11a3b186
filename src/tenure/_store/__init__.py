"""The compiled key-value store: a versioned tree, effects, transactions and dumps."""
