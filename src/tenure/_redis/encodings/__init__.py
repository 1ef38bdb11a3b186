"""Encodings of values in the store, in dumps and in replies."""
