"""Encodings that several packages share: varints and the Redis protocol. Plain Python, without I/O."""
