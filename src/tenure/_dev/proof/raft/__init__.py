"""The Raft core, compiled a second time with guards that the simulator can switch off."""
