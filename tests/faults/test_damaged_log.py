"""Log corruption while a member is down. Unsynced data may be dropped; losing synced data must be reported."""

import re
from pathlib import Path

import pytest
from tests.faults import damage
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.timing import SHORT_PROMISE
from tests.harness.process_cluster import ProcessCluster
from tests.harness.processes import tail

UNLIKE = {"lock", "identity"}  # every start attempt updates these files (H28)


def lose(cluster: ProcessCluster, load: Load, victim: int) -> Path:
    """Kill the member while its group continues. Returns its newest segment."""
    load.wait_for_writes(100)
    cluster.catch_up(victim)
    cluster.kill(victim)
    cluster.elect()
    load.wait_for_writes(50)
    return damage.newest_segment(cluster.directories[victim])


@pytest.mark.long
@pytest.mark.parametrize("who", ["leader", "follower"])
def test_a_member_with_a_damaged_record_is_replaced(tmp_path: Path, book: Book, seed: int, who: str) -> None:
    """Treating the record as a torn tail would let the member rejoin without entries that it had acknowledged.

    Startup must fail, report the location and change nothing. Rejoining under a new id must restore the group.
    """
    with ProcessCluster(tmp_path, config=SHORT_PROMISE) as cluster:
        leader = cluster.leader_id()
        victim = leader if who == "leader" else cluster.others(leader)[0]
        directory = cluster.directories[victim]
        with Load(cluster, book, clients=5, seed=seed) as load:
            path = lose(cluster, load, victim)
            flipped = damage.flip_a_byte(path)
            before = damage.fingerprint(directory, but=UNLIKE)
            said = cluster.refused_start(victim)
            found = re.search(r"CorruptLog: .*", said)
            assert found is not None, said
            told = re.search(rf"{re.escape(str(path))}.*?\b(\d+)\b", found[0])
            assert told is not None, f"file and offset are not named: {found[0]}"
            begin = next(begin for begin, end in damage.batches(path.read_bytes()) if begin <= flipped < end)
            assert int(told[1]) == begin, f"byte {flipped} was flipped, in the batch at {begin}: {found[0]}"
            assert damage.fingerprint(directory, but=UNLIKE) == before, "the refusal has changed something"
            load.wait_for_writes(50)

            cluster.members = cluster.others(victim)
            cluster.change({"change": "REMOVE", "id": victim})
            cluster.add(4)
            cluster.change({"change": "ADD_LEARNER", "id": 4, "address": cluster.addresses[4][4]})
            cluster.catch_up(4)
            group = cluster.change({"change": "PROMOTE", "id": 4})
            assert sorted(group["voters"]) == sorted(cluster.members)
            load.wait_for_writes(50)
        print(found[0])
        check_cluster(cluster, book)


@pytest.mark.long
def test_torn_tail_is_truncated_with_a_warning(tmp_path: Path, book: Book, seed: int) -> None:
    with ProcessCluster(tmp_path, config=SHORT_PROMISE) as cluster:
        victim = cluster.leader_id()
        with Load(cluster, book, clients=5, seed=seed) as load:
            path = lose(cluster, load, victim)
            torn = damage.tear(path)
            cluster.start(victim)
            cluster.catch_up(victim)
            load.wait_for_writes(50)
        warnings = [line for line in tail(cluster.log(victim), 1000).splitlines() if "WARNING" in line]
        assert any(str(torn) in line for line in warnings), f"cut at {torn} without a warning: {warnings}"
        print(warnings)
        check_cluster(cluster, book)
