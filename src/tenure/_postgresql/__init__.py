"""A store that keeps its log in a PostgreSQL table. Rule numbers refer to docs/internals/design/0020-postgresql.md.

    PostgresStore -> InstanceBackend -> Instance -> Tables -> Session -> Connection
                                           |-> Copy: the store in memory, and its `Ledger`
                                           `-> `drafts`: the next row

Each process has one `Instance` of a store, which runs on tenure's background thread. Callers hand it their requests as
`Call` objects.
"""
