"""The compiled parts of the simulator, the lease model and the linearizability checker."""
