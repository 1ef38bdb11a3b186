"""A store that keeps its log in a PostgreSQL table. Rule numbers refer to docs/internals/design/0020-postgresql.md.

    PostgresStore -> InstanceBackend -> Instance -> Tables -> Session -> Connection
                                           |-> Copy: the store in memory, and its `Ledger`
                                           `-> `drafts`: the next row

Each process has one `Instance` per store. The instance runs on tenure's background thread and receives requests as
`Call` objects.
"""
