"""A store whose log is a table in PostgreSQL. docs/internals/design/0020-postgresql.md has the rules that comments cite.

    PostgresStore -> InstanceBackend -> Instance -> Tables -> Connection
                                           |-> Copy: the store in memory, and the `Ledger` beside it
                                           `-> `drafts`: the next row

Callers hand `Call`s to the process's `Instance`, which runs on the background thread.
"""
