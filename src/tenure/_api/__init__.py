"""The store's calls: reads, writes, transactions and watches.

This package depends only on `Backend`. It knows nothing of engines, sockets or directories, nor of `_services`.

Terms used throughout the package:

- A *group* is one Raft group, and a *member* is one of its servers. A store has one group or several.
- A *backend* (`Backend`) gives access to one group, through a member in this process, a connection, or PostgreSQL.
- A *replica* is a copy of a group's data in this machine's memory. Not every backend has one. A *view* (`View`) is the
  object that reads a replica.
- A *fence* waits until the replica reflects every acknowledged write, so that the reads after it are linearizable.
- A *lease* is the leader's right to answer such reads from memory without waiting. A *grant* gives a follower the same
  right. A lease or grant *covers* the reads that it allows.
- To *pin* a state is to keep it readable while later writes are applied. Each state has a number, its *version*.
- `UNDECIDED` is the result of a read from memory that cannot be answered without waiting.
- The *background thread* runs tenure's internal tasks. There is one per process; see `Background`.
- A *notifier* (`Notifier`) wakes threads and tasks that are waiting for a condition.
- `here[0]` is true in the process that created an object, and false in a forked child.
- A *deadline* is a time on the monotonic clock `now_s`.

Older releases of tenure are identified by commit hash, such as 3757888 and 01a181e4.
"""
