"""Where the modules of earlier releases are now. `setup.py` reads this file too, so it imports nothing.

A module that was split has several successors. A former package has a tuple as well, and may have none.
"""

# The recordings in `tests/surface` have names of these. A wheel gets a stub for each, so that type checkers find it.
RECORDED: dict[str, str | tuple[str, ...]] = {
    "tenure.coordinator.keyvalue": "tenure._api.keyvalue",
    "tenure.coordinator.locks": "tenure._api.locks",
    "tenure.coordinator.member_engine": "tenure.engine._opening",
    "tenure.coordinator.member_store": (
        "tenure.store",
        "tenure._open",
        "tenure.engine._opening",
        "tenure.admin.embedded",
    ),
    "tenure.coordinator.portable": "tenure._api.codec_python",
    "tenure.coordinator.remote": ("tenure._remote.store", "tenure._remote.backend"),
    "tenure.coordinator.services": (),
    "tenure.coordinator.services.limits": "tenure._api.services.limits",
    "tenure.coordinator.services.schedules": "tenure._api.services.schedules",
    "tenure.coordinator.snapshots": "tenure._api.snapshots",
    "tenure.coordinator.store": ("tenure.store", "tenure._open", "tenure.engine._opening"),
    "tenure.coordinator.transactions": "tenure._api.transactions",
    "tenure.coordinator.watching": "tenure._api.changes",
}

MOVED: dict[str, str | tuple[str, ...]] = RECORDED | {
    "tenure.coordinator.adapter_store": "tenure.adapters.space",
    "tenure.coordinator.alarm": "tenure._api.watchers",
    "tenure.coordinator.arguments": "tenure.engine._arguments",
    "tenure.coordinator.backend": "tenure._api.backend",
    "tenure.coordinator.clock": "tenure._process.clock",
    "tenure.coordinator.command_reads": "tenure._api.reads",
    "tenure.coordinator.commands": "tenure._api.commands",
    "tenure.coordinator.connection": "tenure._remote.connection",
    "tenure.coordinator.dispatcher": "tenure.coordinator._backend",
    "tenure.coordinator.encoding": "tenure._api.codec",
    "tenure.coordinator.forks": "tenure._process.forks",
    "tenure.coordinator.instant": "tenure._api.views",
    "tenure.coordinator.json_values": "tenure._api.json_values",
    "tenure.coordinator.member_backend": "tenure.coordinator._backend",
    "tenure.coordinator.services.background": "tenure._api.services.background",
    "tenure.coordinator.services.calls": "tenure._api.services.calls",
    "tenure.coordinator.services.settings": "tenure._api.services.settings",
    "tenure.coordinator.services.settings_models": "tenure._api.services.settings_models",
    "tenure.coordinator.services.store_calls": "tenure._api.services.store_calls",
    "tenure.coordinator.services.timetables": "tenure._api.services.timetables",
    "tenure.coordinator.sessions": "tenure._api.sessions",
    "tenure.coordinator.sharing": (),
    "tenure.coordinator.sharing.attachment": "tenure._shared.attachment",
    "tenure.coordinator.sharing.channels": "tenure._shared.channels",
    "tenure.coordinator.sharing.descriptors": "tenure._shared.descriptors",
    "tenure.coordinator.sharing.directory": "tenure._shared.directory",
    "tenure.coordinator.sharing.holder": "tenure._shared.holder",
    "tenure.coordinator.sharing.keeping": "tenure._shared.keeper",
    "tenure.coordinator.sharing.link": "tenure._shared.link",
    "tenure.coordinator.sharing.mapped_backend": "tenure._shared.mapped_backend",
    "tenure.coordinator.sharing.messages": "tenure._shared.messages",
    "tenure.coordinator.sharing.shared_store": "tenure._shared.store",
    "tenure.coordinator.sharing.socket_backend": "tenure._shared.socket_backend",
    "tenure.coordinator.signals": "tenure._process.signals",
    "tenure.coordinator.space": "tenure.adapters.space",
}
