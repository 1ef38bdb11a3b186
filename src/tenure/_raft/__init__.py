"""The compiled Raft core: consensus and lease rules, without threads, clocks or I/O."""
