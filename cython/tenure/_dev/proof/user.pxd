"""State machines that a user wrote in Python, instead of the registers."""

from tenure._dev.proof.world cimport Machines

# `bridge` is a `tenure.sim.machines.Bridge`, which must outlive the world.
cdef Machines user_machines(object bridge)
