"""With small frames, values up to the frame size minus 64 KiB replicate to every member, as in release 5222c42."""

import asyncio
import os
from dataclasses import replace

import pytest
import redis
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.proxy import Proxy, port_of
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.engine.situations import stop_unheard

import tenure
from tenure.errors import InvalidArgument, TooLarge


def frames_of(frame_bytes):
    """Return a config whose send queue holds just one frame (the worst case)."""
    return replace(STABLE, max_frame_bytes=frame_bytes, max_queued_bytes=frame_bytes, max_message_bytes=1 << 16)


def check_all_have(cluster, values):
    for id, engine in cluster.engines.items():
        assert cluster.stores[id].get_many(list(values)) == list(values.values())
        assert all(engine.state_machine.get(key) == value for key, value in values.items())


@pytest.mark.parametrize("frame_bytes", [128 << 10, 200 << 10, 4 << 20])
def test_every_kind_of_client_stores_the_largest_value(frame_bytes):
    largest = frame_bytes - (64 << 10)
    with long_time_limits(), LocalCluster(3, config=frames_of(frame_bytes), redis=True) as cluster:
        address = cluster.followers[0].engine.redis_address
        client = redis.Redis.from_url(f"redis://{address}", socket_timeout=HANG_S)
        with tenure.connect(address, timeout=HANG_S) as connected, client:
            writers = {b"leader": cluster.leader, b"follower": cluster.followers[0], b"connect": connected}
            values = {key: os.urandom(largest) for key in (*writers, b"redis")}
            for key, writer in writers.items():
                writer.set(key, values[key])
                with pytest.raises(TooLarge) as refusal:
                    writer.set(key, bytes(largest + 1))
                assert refusal.value.limit_bytes == largest
            client.set(b"redis", values[b"redis"])
            with pytest.raises(redis.ResponseError, match="max_unit_bytes"):
                client.set(b"redis", bytes(largest + 1))
            check_all_have(cluster, values)
            assert connected.get(b"redis") == values[b"redis"]
            assert client.getdel(b"leader") == values[b"leader"]  # the leader's reply must also fit in a frame


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("has_tls", [False, True])
def test_oversized_request_error_is_reported_despite_a_disconnect_mid_send(tmp_path, monkeypatch, has_tls, is_awaited):
    """The member rejects the request from its header and disconnects while the body is still being sent."""
    monkeypatch.setattr(
        "tenure._remote.connection.LIVENESS_CHECK_AFTER_S", HANG_S
    )  # skip the check before reusing a connection
    config, tls, value = STABLE, None, bytes(40 << 20)
    if has_tls:
        authority = Authority(tmp_path / "authority")
        shown, tls = authority.issue(), authority.certificate
        config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
    with (
        tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=config) as member,
        Proxy(port_of(member.engine.redis_address), buffer_bytes=1 << 16) as proxy,
        tenure.connect(proxy.address, tls=tls, timeout=HANG_S) as store,
    ):
        proxy.requests.bytes_per_s = 1 << 20
        for _ in range(2):
            with pytest.raises(InvalidArgument, match="max_unit_bytes"):
                asyncio.run(store.aio.set("huge", value)) if is_awaited else store.set("huge", value)
        assert (store.increment("n"), store.get("huge")) == (1, None)


def test_largest_value_survives_snapshot_transfer_and_restart():
    frame_bytes = 4 << 20
    values = {b"in the snapshot": os.urandom(frame_bytes - (64 << 10))}
    config = replace(STABLE, max_frame_bytes=frame_bytes, snapshot_every=20)
    with LocalCluster(3, config=config) as cluster:
        absent = cluster.follower_ids()[0]
        stop_unheard(cluster, absent)
        leader = cluster.leader
        leader.set_many(values)
        missed = leader.engine.status().last_index

        def compacted():
            leader.increment(b"filler")
            return leader.engine.status().first_index > missed

        wait_until(compacted)
        engine = cluster.start(absent)
        wait_until(lambda: engine.status().counters["snapshots_installed"])
        values[b"in the log"] = os.urandom(frame_bytes - (64 << 10))
        cluster.stores[absent].set(b"in the log", values[b"in the log"])
        check_all_have(cluster, values)
        cluster.stop(absent)
        cluster.start(absent)
        check_all_have(cluster, values)


@pytest.mark.parametrize("writer", ["leader", "follower"])
def test_write_larger_than_a_frame_is_rejected_without_blocking_later_writes(writer):
    """The key fills the rest of the frame. An entry that the leader accepts and cannot send would stop the group."""
    frame_bytes = 256 << 10
    value = bytes(frame_bytes - (64 << 10))
    with LocalCluster(3, config=frames_of(frame_bytes)) as cluster:
        store = cluster.leader if writer == "leader" else cluster.followers[0]
        stored, refused = {}, []
        for key_bytes in range(59 << 10, 65 << 10, 64):
            try:
                store.set(b"k" * key_bytes, value)
                stored = {b"k" * key_bytes: value}
            except TooLarge:
                refused.append(key_bytes)
        assert stored
        assert refused[-1] > 64 << 10
        check_all_have(cluster, stored)
