"""Follows the manual's procedures on separate machines. Each starts from a new cluster, and from one section's text.

Every block of commands runs in a new shell, so none can depend on another's variables. There is no systemd in these
machines: `systemctl` runs the unit's command, or a service that embeds the member.
"""

import re
import signal
from pathlib import Path

import pytest
from tests.harness.machines import Machine, machines
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S, wait_until
lazy from tests.harness.processes import Process

from .documents import ROOT, commands, parsed

pytestmark = pytest.mark.uninstrumented

URL = "--url tenure-cluster/members/cluster.toml"
UNIT = re.search(r"^ExecStart=/opt/tenure/bin/(.*)$", (ROOT / "deploy/tenure@.service").read_text(), re.MULTILINE)[1]
SERVICE = (
    "env TENURE_URL=/etc/tenure/cluster.toml TENURE_MEMBER_ID=%i python -c 'import signal, sys, tenure; "
    "signal.signal(signal.SIGTERM, lambda *_: sys.exit()); store = tenure.open(shared=True); signal.pause()'"
)
SYSTEMCTL = re.compile(r"^systemctl (\w+) (?:--now )?tenure@(\d)$\n?", re.MULTILINE)


class Site:
    """Three servers, a spare machine and the operator's computer."""

    def __init__(self, made: list[Machine]) -> None:
        *self.servers, self.spare, self.computer = made
        self.files = self.computer.home / "tenure-cluster/members"
        self.member_command = UNIT
        self._made = made
        self._members: dict[str, Process] = {}

    def local(self, text: str) -> str:
        """Replace the manual's addresses and user with those of these machines."""
        text = re.sub(r"10\.0\.0\.(\d)", lambda found: self._made[int(found[1]) - 1].address, text)
        return re.sub(r"(-o|chown -R) (?:tenure|app) ", r"\1 root ", text)

    def section(self, page: str, heading: str) -> list[str]:
        """Return a section's blocks: the commands of a console block, and the text of any other."""
        found = parsed(f"docs/{page}.md", heading)
        return [self.local("\n".join(commands([block])) or block.text) for block in found]

    def run(self, machine: Machine, script: str) -> str:
        output = ""
        while found := SYSTEMCTL.search(script):
            output += machine.run(script[: found.start()])
            action, id = found.groups()
            if action in {"stop", "disable", "restart"} and id in self._members:
                self._members.pop(id).stop()
            if action in {"start", "enable", "restart"}:
                self._members[id] = machine.start(f"exec {self.member_command.replace('%i', id)}")
            script = script[found.end() :]
        output += machine.run(script)
        assert not re.search("Traceback|may reject", output), output
        return output

    def ask(self, command: str) -> str:
        return self.computer.run(f"tenure {command} {URL}")

    def init(self, options: str = "") -> None:
        self.computer.run(self.section("production", "2. Create the settings")[0] + options)
        self.allow_for_slow_machines()

    def allow_for_slow_machines(self) -> None:
        self.edit(r"\[config\]\n", f"[config]\nelection_timeout_s = 3\ncall_timeout_s = {HANG_S}\n")

    def edit(self, pattern: str, replacement: str) -> None:
        file = self.files / "cluster.toml"
        text, count = re.subn(pattern, replacement, file.read_text())
        assert count
        file.write_text(text)

    def install(self, servers: list[Machine], script: str | None = None) -> None:
        for server in servers:
            server.receive(self.files)
            server.run(script or self.section("production", "3. Copy the files")[1])

    def start(self, groups: int = 1) -> None:
        start = self.section("production", "4. Start the members")[1]
        for server in self.servers:
            for group in range(groups):
                self.run(server, start.replace("@1", f"@{server.id + 3 * group}"))
        self.ask("status --wait 60")

    def found(self, groups: int = 1) -> None:
        """Start the cluster of "Going to production", and write a key."""
        self.init(f" --groups {groups}")
        self.install(self.servers)
        self.start(groups)
        self.ask("set colour green")

    def copy(self, script: str, servers: list[Machine]) -> None:
        """Run commands whose last line is a loop of `scp`, and check its targets."""
        copied = self.run(self.computer, f'scp() {{ echo "scp to ${{@: -1}}"; }}\n{script}')
        assert re.findall(r"^scp to (.*):$", copied, re.MULTILINE) == [server.address for server in servers]

    def check(self, voters: list[int], server: Machine) -> None:
        """Wait for these voters, and read the key from one of them."""
        wait_until(lambda: f'"voters": {voters}' in self.ask("members list --json"), f"the voters are {voters}")
        self.ask("status --wait 60")
        credentials = f"--ca {self.files}/authority.crt --password-file {self.files}/redis.password"
        assert self.computer.run(f"tenure get colour --redis {server.address}:7121 {credentials}") == "green\n"


@pytest.fixture
def site(tmp_path):
    pytest.importorskip("cryptography")
    with machines(5, tmp_path) as made:
        yield Site(made)


def table_of(id: int | str) -> str:
    return rf"\[members\.{id}\]\n(?:.+\n)+"


def copy_file(source: Path, machine: Machine) -> None:
    (machine.home / source.name).write_bytes(source.read_bytes())


@pytest.mark.long
def test_routine_tasks(site):
    installed("curl")
    site.init()
    [table] = site.section("operations", "Names, addresses, and members that move")
    site.edit(r"\[members\.1\]\n", "[members.1]\n" + "".join(re.findall(r".*listen = .*\n", table)))
    site.install(site.servers)
    site.start()
    site.ask("set colour green")
    assert "leader" in site.run(site.computer, *site.section("operations", "Checking the members"))
    [restart] = site.section("operations", "Restarting all members")
    for server in site.servers:
        site.run(server, restart.replace("@1", f"@{server.id}"))
    transfer, snapshot = site.section("operations", "Leadership and snapshots")
    site.run(site.computer, transfer)
    assert re.findall(r"^member (\d) has a snapshot", site.run(site.computer, snapshot), re.MULTILINE) == list("123")
    assert '"member":1' in site.run(site.computer, *site.section("operations", "The admin endpoint"))
    site.check([1, 2, 3], site.servers[0])


@pytest.mark.long
@pytest.mark.parametrize(
    ("member_command", "old_machine_works"),
    [(UNIT, False), (SERVICE, False), (UNIT, True)],
    ids=["lost", "lost and embedded", "working"],
)
def test_replacing_a_member(site, member_command, old_machine_works):
    site.member_command = member_command
    site.found()
    *others, old = site.servers
    remove, table, copy, install, start, add, restart = site.section("members", "Replacing a member")
    site.ask("transfer-leader 3")
    if not old_machine_works:
        old.power_off()
        site.run(site.computer, remove)
    site.edit(table_of(3), table)
    site.copy(copy, [*others, site.spare])
    site.install([*others, site.spare], install)
    site.run(site.spare, start)
    site.run(site.computer, add)
    if old_machine_works:
        site.run(site.computer, remove)
        site.run(old, "systemctl stop tenure@3")
    for server in others:
        site.run(server, restart.replace("@1", f"@{server.id}"))
    site.check([1, 2, 4], site.spare)
    assert re.findall(r"^member (\d) has a snapshot", site.ask("snapshot"), re.MULTILINE) == list("124")


@pytest.mark.long
def test_member_that_lost_its_disk_gets_a_new_id(site):
    site.found()
    site.run(site.servers[1], *site.section("members", "A member that lost its disk"))
    site.check([1, 3, 4], site.servers[1])
    assert "member 4 has replaced member 2, and still has id 2 in the settings" in site.ask("status")


def join(site: Site, servers: list[Machine], through: Machine) -> None:
    """Follow "Adding a member" with `--join`."""
    _, table, copy, install, *_ = site.section("members", "Replacing a member")
    site.edit(r"\[config\]", f"{table}\n[config]")
    site.run(site.computer, copy.splitlines()[0])
    site.install([*servers, site.spare], install)
    [command] = site.section("members", "Adding a member")
    site.spare.start(command.replace(site.servers[0].address, through.address))
    wait_until(lambda: '"ready": true' in (site.spare.root / "log").read_text(), "the new member is ready")


@pytest.mark.long
def test_adding_and_removing_a_member(site):
    site.found()
    join(site, site.servers, through=site.servers[0])
    site.check([1, 2, 3, 4], site.spare)
    remove, stop = site.section("members", "Removing a member")
    site.run(site.computer, remove)
    site.run(site.servers[2], stop)
    site.edit(table_of(3), "")
    site.check([1, 2, 4], site.spare)


@pytest.mark.long
def test_growing_from_one_member_to_three(site):
    alone = "import tenure; tenure.open('/var/lib/tenure/1', cluster='shop')['colour'] = b'green'"
    site.servers[0].run(f'mkdir -p /var/lib/tenure; python -c "{alone}"')
    init, add = site.section("members", "From one member to three")
    site.run(site.computer, init)
    site.allow_for_slow_machines()
    site.install(site.servers)
    for server in site.servers:
        site.run(server, f"systemctl start tenure@{server.id}")
    site.run(site.computer, add)
    site.check([1, 2, 3], site.servers[2])


@pytest.mark.long
def test_moving_from_embedded_to_separate_members(site):
    site.member_command = SERVICE
    site.found()
    site.member_command = UNIT
    start, variables = site.section("members", "From your service to separate members")
    for name in ("authority.crt", "redis.password"):
        copy_file(site.files / name, site.spare)
    service = "import tenure; store = tenure.open(shared=True); print(store['colour'], store.increment('visits'))"
    for server in site.servers:
        site.run(server, f"systemctl stop tenure@{server.id}\n" + start.replace("@1", f"@{server.id}"))
        assert site.run(site.spare, f'{variables}\npython -c "{service}"') == f"b'green' {server.id}\n"
    site.check([1, 2, 3], site.servers[0])


@pytest.mark.long
def test_recovering_from_the_loss_of_a_majority(site):
    site.found()
    site.ask("status --wait 60")
    first, survivor, third = site.servers
    first.power_off()
    third.power_off()
    recover, start = site.section("recovery", "Recovering from the loss of a majority")
    output = site.run(survivor, f"{recover} --yes-i-understand-that-writes-may-be-lost")
    assert (survivor.root / "var/lib/tenure/2/before-recovery/identity").exists()
    site.edit('cluster = "shop"', f'cluster = "{re.search(r"\w{8}(-\w{4}){3}-\w{12}", output)[0]}"')
    site.edit(table_of("[13]"), "")
    site.install([survivor])
    site.run(survivor, start)
    join(site, [survivor], through=survivor)
    site.check([2, 4], site.spare)


def test_restoring_the_whole_cluster(site):
    site.found()
    site.run(site.computer, *site.section("backup", "Make a backup"))
    site.ask("set later lost")
    copy, restore, start, check = site.section("backup", "Restore the whole cluster")
    site.copy(copy, site.servers)
    for server in site.servers:
        copy_file(site.computer.home / "shop.backup", server)
        site.run(server, restore.removeprefix("id=1\n").replace("$id", str(server.id)))
    for server in site.servers:
        site.run(server, start.replace("@1", f"@{server.id}"))
    assert site.run(site.computer, check).endswith("\ncolour\n")
    site.check([1, 2, 3], site.servers[0])


@pytest.mark.long
def test_restoring_several_groups(site):
    site.found(groups=2)
    site.run(site.computer, *site.section("backup", "Make a backup"))
    site.ask("delete colour")
    [restore] = site.section("backup", "A store with several groups")
    for server in site.servers:
        server.power_off()
        copy_file(site.computer.home / "shop.backup", server)
        own = re.sub(r"(tenure/|--id )(\d)", lambda found, n=server.id: f"{found[1]}{int(found[2]) + n - 1}", restore)
        server.run(f"rm -r /var/lib/tenure/*\n{own}")
    site.start(groups=2)
    assert site.ask("get colour") == "green\n"


@pytest.mark.long
def test_getting_lost_keys_back(site):
    site.member_command = SERVICE
    site.found()
    site.ask("set session:ada valid")
    site.run(site.computer, *site.section("backup", "Make a backup"))
    by_import, by_directory = site.section("backup", "Get lost keys back")
    site.ask("delete colour session:ada")
    assert "1 keys copied, 0 not copied, 0 different\n" in site.run(site.computer, by_import)
    assert site.ask("keys") == "colour\n"
    site.ask("delete colour")
    copy_file(site.computer.home / "shop.backup", site.servers[0])
    site.run(site.servers[0], by_directory)
    assert site.ask("get colour") == "green\n"


@pytest.mark.long
def test_restoring_a_single_directory(site):
    site.computer.run("python -c \"import tenure; tenure.open('data')['size'] = b'small'\"")
    back_up, restore = site.section("backup", "A store in one directory")
    site.run(site.computer, back_up)
    assert site.run(site.computer, restore).endswith("\nsmall\n")


@pytest.mark.long
def test_using_and_replacing_credentials(site):
    installed("curl")
    installed("redis-cli")
    site.found()
    assert site.run(site.computer, *site.section("security", "The files")) == '{"healthy": true}\nOK\n'
    (site.computer.home / "client.py").write_text(*site.section("security", "Connecting from Python"))
    assert site.computer.run("python client.py") == "b'green'\n"
    assert "NOPERM" in site.run(site.computer, *site.section("security", "Redis users"))
    [steps] = site.section("security", "Replacing credentials")
    for step in steps.splitlines():
        site.run(site.computer, step)
        site.install(site.servers)
        site.computer.run("sleep 3")  # as the page says
    site.check([1, 2, 3], site.servers[0])


@pytest.mark.long
def test_moving_in_from_redis_and_out_again(site):
    installed("redis-server")
    site.init()
    site.install(site.servers)
    site.start()
    options = "--protected-mode no --save '' --repl-diskless-sync-delay 0"
    site.spare.start(f"exec redis-server --bind {site.spare.address} {options}")
    redis = f"redis-cli -h {site.spare.address}"
    site.computer.run(f"until {redis} set colour green; do sleep 0.1; done")
    [follow] = site.section("migration", "Follow a server that is in use")
    importing, log = site.computer.start(f"exec {follow}"), site.computer.root / "log"
    wait_until(lambda: "caught up" in log.read_text(), "the import has caught up")
    site.computer.run(f"{redis} set colour blue")
    assert importing.stop(signal.SIGUSR1) == 0, log.read_text()
    assert site.ask("get colour") == "blue\n"

    site.spare.run(f"{redis} save && gzip dump.rdb")
    copy_file(site.spare.home / "dump.rdb.gz", site.computer)
    output = site.run(site.computer, *site.section("migration", "Copy a server or a dump"))
    site.ask("set size large")
    output += site.run(site.computer, *site.section("migration", "Move out to Redis or Valkey"))
    assert output.count(" 0 not copied, 0 different\n") == 4
    assert site.computer.run(f"{redis} get size") == "large\n"
