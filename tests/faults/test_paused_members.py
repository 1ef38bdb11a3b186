"""A member that was paused must not conclude that its peers went silent."""

import time
lazy from pathlib import Path

from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import NO_ELECTIONS

LONGER_THAN_SILENCE_S = 7.0


def test_members_that_were_all_paused_keep_their_connections(tmp_path: Path) -> None:
    """Simulates a suspended machine, where the sockets are empty when the members resume."""
    with ProcessCluster(tmp_path, 2, config=NO_ELECTIONS) as cluster:
        for id in cluster.members:
            cluster.freeze(id)
        time.sleep(LONGER_THAN_SILENCE_S)
        for id in cluster.members:
            cluster.resume(id)
        for id in cluster.members:
            assert cluster.ask(id, op="set", key="key", value="value")["status"] == "ok"
            (connected_s,) = cluster.ask(id, op="peers")["connected_s"].values()
            assert connected_s > LONGER_THAN_SILENCE_S
