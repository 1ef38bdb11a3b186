"""The simulator and the linearizability checker.

These files form one extension module, and are included in dependency order.
"""

include "operations.pyx"           # the history of client operations
include "restores.pyx"             # a group that starts from a backup
include "decider.pyx"              # a member with the real store and evaluator
include "machine.pyx"              # a member's state machine
include "answers.pyx"              # answers to proposals and reads
include "clients.pyx"              # the clients
include "disk.pyx"                 # a member's disk
include "network.pyx"              # the network
include "observers.pyx"            # watchers, lock holders and bank tellers
include "snapshots.pyx"            # taking, sending and installing snapshots
include "raising.pyx"              # a command that holds up the state machines
include "host.pyx"                 # a member's process
include "membership_faults.pyx"    # changes of membership
include "requests.pyx"             # proposals and reads at a member
include "harm.pyx"                 # injects a fault
include "faults.pyx"               # chooses the next fault
include "linearizability.pyx"      # checks a history
include "user.pyx"                 # state machines in Python
include "simulator.pyx"            # the event loop and Python API
