"""Moving data into and out of a cluster: the logic of `tenure import`, `export`, `backup` and `restore`.

Nothing here is public API. docs/internals/design/0016-migration.md explains the design.
"""
