"""The deployment "served". Each machine runs one member of every group, as `tenure init --groups` arranges them.

The members are separate clusters, opened as `tenure serve` does, and all clients use `tenure.connect`. The members of a
machine share one simulated process, so a fault strikes them together.
"""

import contextlib
import dataclasses
from pathlib import Path

import tenure
from tenure._configuration.groups import build_layout
from tenure._configuration.member_table import MemberAddresses
from tenure._configuration.settings_file import Settings
from tenure._remote import observer
from tenure._store.machine import KeyValueMachine
from tenure.cli.served_group import ServedGroup
from tenure.engine._opening import engine_arguments
from tenure.engine._share_engine import ShareEngine

GROUPS = 3

observer.POLL_INTERVAL_S = 30  # only Redis Cluster clients need the members' map, and polling would triple the cost


def member_id_of(group: int, node: int) -> int:
    return 100 * group + node


def addresses_of(group: int, node: int) -> MemberAddresses:
    return MemberAddresses(f"127.0.0.{node}:{7101 + group}", f"127.0.0.{node}:{7121 + group}", group=group)


def connect_to_groups(nodes: list[int], read_mostly: tuple[bytes, ...] = ()):
    addresses = "+".join(",".join(addresses_of(group, node).redis for node in nodes) for group in range(GROUPS))
    return tenure.connect(addresses, read_mostly=read_mostly)


def settings_of(machine, group: int) -> Settings:
    nodes, own_id = machine.cluster.member_nodes, member_id_of(group, machine.number)
    members = {member_id_of(each, node): addresses_of(each, node) for each in range(GROUPS) for node in nodes}
    layout = build_layout(members, own_id, machine.cluster_name, None)
    directory = Path(f"{machine.directory}-{group}")
    return Settings(layout.cluster, own_id, directory, layout.members[group], machine.config, layout=layout)


@dataclasses.dataclass
class Engines:
    """Looks like one engine with several groups, whose own calls go to the first group."""

    groups: list[ShareEngine]

    def __getattr__(self, name: str):
        return getattr(self.groups[0], name)


class ServedMembers:
    """The members of one machine, and the connection that its clients use."""

    def __init__(self, machine) -> None:
        self._is_graceful = True
        with contextlib.ExitStack() as stack:
            self.engine = Engines([self._open_member(settings_of(machine, group), stack) for group in range(GROUPS)])
            self.api = stack.enter_context(connect_to_groups(machine.cluster.member_nodes))
            self._stack = stack.pop_all()

    def _open_member(self, settings: Settings, stack: contextlib.ExitStack) -> ShareEngine:
        layout, arguments = settings.layout, engine_arguments(settings.directory, settings.arguments())
        stack.callback((served := ServedGroup(settings, layout)).close)
        engine = ShareEngine(KeyValueMachine(), layout.share, served.map.encoded(), GROUPS, **arguments)
        stack.callback(lambda: engine.close(graceful=self._is_graceful))
        served.map.publish_to(engine)
        engine.reach_other_groups(served.send)
        return engine

    def close(self, *, graceful: bool) -> None:
        self._is_graceful = graceful
        self._stack.close()
