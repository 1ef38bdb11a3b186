"""The group map under faults and misconfiguration (hazards G2, G5 and G10 of design 23)."""

import contextlib
import shutil
from pathlib import Path

import pytest
import redis
from botocore.exceptions import ClientError
from tests.harness.certificates import Authority
from tests.harness.node_packages import environment
from tests.harness.processes import Process
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER, SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.groups.maps import COUNTING, NODE_PACKAGES, has_node_package, notices_of

from tenure.admin import ask_status, client_tls


@pytest.mark.long
@pytest.mark.parametrize("sizes", [(3, 1), pytest.param((3, 3, 3), marks=pytest.mark.release)], ids=str)
def test_g5_cluster_clients_fail_over_from_killed_and_frozen_leaders(tmp_path, sizes):
    """Includes the Node.js clients if they are installed."""
    kinds = [kind for kind, package in NODE_PACKAGES.items() if has_node_package(package)]
    with ServedGroups(tmp_path, sizes, config=FAILOVER) as shop, contextlib.ExitStack() as stack:
        ports, groups = [shop.port(id, "redis") for id in shop.members], range(len(sizes))
        keys = {kind: [shop.name_in(group, kind) for group in groups] for kind in ("redis-py", *kinds)}
        for kind in kinds:
            command = ["node", COUNTING, kind, ",".join(map(str, ports)), *keys[kind]]
            stack.enter_context(Process(command, log=tmp_path / f"{kind}.log", env=environment()))
        nodes = [redis.cluster.ClusterNode("127.0.0.1", port) for port in ports]
        passing = (redis.RedisError, redis.exceptions.RedisClusterException)
        client = wait_until(lambda: redis.RedisCluster(startup_nodes=nodes, socket_timeout=0.5), ignoring=passing)
        stack.callback(client.close)
        store = stack.enter_context(shop.connect())

        def all_write():
            before = {key: store.get(key) for kind in kinds for key in keys[kind]}
            for key in keys["redis-py"]:
                wait_until(lambda key=key: client.incr(key), f"redis-py writes {key}", ignoring=passing)
            for key, value in before.items():
                wait_until(lambda key=key, value=value: store.get(key) != value, f"a client writes {key}")

        all_write()
        replicated = [group for group in groups if sizes[group] > 1]
        for fail, mend in ((shop.kill, shop.start), (shop.freeze, shop.resume)):
            for affected in dict.fromkeys([(0,), tuple(replicated)]):
                leaders = [shop.leader_of(group) for group in affected]
                list(map(fail, leaders))
                shop.wait_for_maps()
                all_write()
                list(map(mend, leaders))


@pytest.mark.long
def test_g2_clients_are_not_redirected_to_a_misconfigured_member(tmp_path):
    shop = ServedGroups(tmp_path, (1, 1, 1), config=SHORT_PROMISES, front_ends=("redis", "dynamodb"))
    shop.arguments[2][0] = str(shop.write(tmp_path / "copy.toml", cluster="copy"))
    shop.arguments[3][0] = str(shop.write(tmp_path / "swapped.toml", [[3], [2], [1]]))
    with contextlib.closing(shop):
        shop.start_all([2, 3])
        shop.start(1)
        wait_until(lambda: len(shop.status(1)["notices"]) == 2 == str(shop.status(1)["notices"]).count("group_foreign"))
        said = " ".join(one["message"] for one in shop.status(1)["notices"])
        assert "belongs to the store 'copy'" in said
        assert "is in group 0 of 3" in said
        shop.kill(2)  # its address must stay excluded
        with shop.wire(1) as wire:
            assert [one[2][1] for one in wire.call("CLUSTER", "SLOTS")] == [shop.port(1, "redis"), 0, 0]
            for group in (1, 2):
                assert wire.call("SET", shop.name_in(group), 1).startswith(b"CLUSTERDOWN")
                with pytest.raises(ClientError, match="another group or store"):
                    shop.sdk(1).describe_table(TableName=shop.name_in(group, "table"))
            shop.arguments[2] = [str(shop.file), "--id", "2", "--directory", str(tmp_path / "right")]
            shop.start(2)
            wait_until(lambda: wire.call("GET", shop.name_in(1)).startswith(b"MOVED"))


@pytest.mark.long
def test_g10_credential_mismatch_is_reported_and_the_group_stays_in_the_map(tmp_path):
    first, second = Authority(tmp_path / "first"), Authority(tmp_path / "second")
    own, trusted = first.issue(), Path(shutil.copy(first.certificate, tmp_path / "trusted.crt"))
    for name in ("password", "changed"):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(name)
    settings = {"certificate_file": own.certificate, "key_file": own.key, "authority_file": str(trusted)}
    shop = ServedGroups(
        tmp_path, (1, 1), config=SHORT_PROMISES, settings=settings | {"redis_password_file": "password"}
    )

    def status():
        return ask_status(shop.address(1, "admin"), timeout=HANG_S, tls=client_tls(first.certificate))

    def restart_second(*options):
        shop.kill(2)
        shop.arguments[2] = [str(shop.file), "--id", "2", *map(str, options)]
        shop.start(2)

    with contextlib.closing(shop):
        shop.start_all()
        wait_until(lambda: status()["layout"]["groups"][1]["leader"] == 2 and not notices_of(status()))
        restart_second("--redis-password-file", tmp_path / "changed")
        assert "group 1" in wait_until(lambda: notices_of(status()).get("group_refuses"))
        assert "WRONGPASS" in notices_of(status())["group_refuses"]
        options = {"password": "password", "ssl": True, "ssl_ca_certs": first.certificate, "socket_timeout": HANG_S}
        with redis.Redis("127.0.0.1", shop.port(1, "redis"), **options) as client:
            assert client.execute_command("CLUSTER", "SLOTS")[1][2][1] == shop.port(2, "redis")

        other = second.issue()
        restart_second(
            "--certificate-file", other.certificate, "--key-file", other.key, "--authority-file", second.certificate
        )
        wait_until(lambda: "certificate verify failed" in notices_of(status()).get("group_refuses", ""))
        trusted.write_text(trusted.read_text() + Path(second.certificate).read_text())
        wait_until(
            lambda: status()["layout"]["groups"][1]["leader"] == 2 and "group_refuses" not in notices_of(status())
        )


def test_notice_reports_that_the_groups_have_different_users(tmp_path):
    with ServedGroups(tmp_path, (1, 1)) as shop, shop.wire(2) as wire:
        wire.call("ACL", "SETUSER", "reports", "on", ">a-long-password", "~report:*", "+@read")
        wait_until(lambda: "group_users" in notices_of(shop.status(1)))
