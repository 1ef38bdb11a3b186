"""What happens to a member while its calls are pending. Each function also restores the network."""

import contextlib
import threading

from tests.harness.small_disk import fill
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.engine.situations import elect_among, fail

from tenure.engine import State
from tenure.errors import ChangeInProgress, CommandFailed, MemberFailed, NotLeader, ProposalRefused

from .calls import Call, poisoned
from .scenes import LEADER, WITNESS


def has_failed(scene):
    return scene.engines[scene.victim].state is State.FAILED


def elect_successor(scene):
    """Return the leader among the other members. If the victim was leading, do not wait for the election timeout."""
    if scene.victim == LEADER:
        return elect_among(scene.cluster, scene.healthy, WITNESS)
    return scene.cluster.leading_engine(among=(scene.healthy, WITNESS))


def full_disk(scene):
    scene.network.heal()
    padding = None

    def fill_and_write():
        nonlocal padding
        fill(scene.cluster.directory / str(scene.victim))
        if padding is None or padding.has_ended:
            padding = scene.add(Call, "padding", None, scene.write_padding)
        return has_failed(scene)

    wait_until(fill_and_write, "the member needs another log file")


def removed_directory(scene):
    fail(scene.engines[scene.victim])
    scene.network.heal()


def command_raises(scene):
    """A follower stops, because its leader has applied the command. A leader has the group skip the command instead."""
    poisoned.add(scene.cluster.replicas[scene.victim].read(id, max_age=HANG_S))
    try:
        scene.network.heal()
        with contextlib.suppress(CommandFailed):
            scene.increment("poison")
        with contextlib.suppress(MemberFailed):
            scene.engines[scene.victim].linearizable_read()
    finally:
        poisoned.clear()


def close(scene):
    closing = threading.Thread(target=scene.cluster.stop, args=(scene.victim,))
    closing.start()
    wait_until(lambda: scene.engines[scene.victim].state is State.CLOSED or not closing.is_alive())
    scene.network.heal()
    closing.join()
    wait_until_disconnected(scene)


def kill(scene):
    scene.cluster.kill(scene.victim)
    scene.network.heal()
    wait_until_disconnected(scene)


def wait_until_disconnected(scene):
    """Until the leader has noticed, it may give a job or a lock to a member that is gone."""
    leader = elect_successor(scene)
    wait_until(lambda: not any(peer.connected for peer in leader.peers() if peer.id == scene.victim))


def cut_off(scene):
    """Disconnect the victim, and return the leader of the others."""
    scene.network.take_down(*scene.network.links_of(scene.victim))
    scene.network.heal()
    return elect_successor(scene)


def deposition(scene):
    """If the victim is a follower, it loses its leader instead."""
    leader = cut_off(scene)
    if scene.victim != LEADER:
        leader.transfer_leadership(WITNESS)
    scene.increment("others")
    scene.network.bring_up()


def demotion(scene):
    scene.network.heal()

    def demote():
        leaders = [engine for engine in scene.engines.values() if engine.state is State.LEADER]
        return leaders and leaders[0].demote(scene.victim)

    wait_until(demote, ignoring=(ChangeInProgress, NotLeader, ProposalRefused))


def installed_snapshot(scene):
    victim, leader = scene.engines[scene.victim], cut_off(scene)
    if scene.victim != LEADER:  # the old leader would keep its log for a member that was active recently
        leader = scene.engines[leader.transfer_leadership(WITNESS)]
    needed = max(engine.status().last_index for engine in scene.engines.values()) + 2
    wait_until(lambda: scene.increment("others") and leader.status().first_index > needed, "the log is compacted")
    scene.network.bring_up()
    wait_until(lambda: victim.status().counters["snapshots_installed"], "the snapshot arrives")
