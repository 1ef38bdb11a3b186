"""The procedures of `tenure backup`, `restore` and `recover`. Each ends by opening and checking its result."""

import shutil
from pathlib import Path

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.findings import Abandoned, note, violation
from tests.virtual_time.driver.machine import OPEN_ERRORS, Phase
from tests.virtual_time.driver.steps.host import Host
from tests.virtual_time.driver.steps.trial import Trial

from tenure.admin import backup as admin_backup
from tenure.admin.client import Credentials
from tenure.engine._directory import recovery
from tenure.migration import backup as backup_file
from tenure.migration.report import MigrationError

FILE = Path("/dev/shm/backups/store.backup")


def run_command(host: Host, command) -> bool:
    """Run a function as a process on a machine that is no member, and return whether it succeeded."""

    def run() -> bool:
        try:
            command()
        except (MigrationError, *OPEN_ERRORS) as error:
            note(f"{command.__name__} fails: {error!r}")
            return False
        return True

    if host.node.is_off:
        return False
    host.phase = Phase.UP
    return bool(threads.run_on(host.number, run, timeout_s=1000))


def cut_power(host: Host) -> None:
    host.kill(power_cut=True)
    host.node.is_off = False


def check_file() -> None:
    try:
        with FILE.open("rb") as file:
            backup_file.verify(file, str(FILE))
    except (MigrationError, OSError) as error:
        violation("a backup is damaged", error)
        raise Abandoned from None


def save(trial: Trial, workstation: Host) -> None:
    """Download a backup until that succeeds. A failed attempt must leave the previous backup intact."""
    addresses = [member.admin_address for member in trial.members]
    is_replacing = FILE.exists()

    def download() -> None:
        admin_backup.save_backup(addresses, FILE, replace=True, timeout_s=5, credentials_at=lambda *_: Credentials())

    def attempt() -> bool:
        has_succeeded = run_command(workstation, download)
        if has_succeeded or is_replacing:
            check_file()
        return has_succeeded

    trial.repeat("backup", attempt)


def new_target(trial: Trial) -> Host:
    """Return a machine for the only member of the restored group."""
    target = trial.new_host(member_id=1)
    trial.configure(target)
    target.peers = {1: target.address}
    return target


def open_and_check(target: Host, expected) -> None:
    store, api = target.open()
    with store:
        expected.check(api)


def check_unless_refused(target: Host, expected) -> None:
    try:
        open_and_check(target, expected)
    except OPEN_ERRORS as error:
        note(f"cannot open the unfinished restore: {error!r}")


def restore(trial: Trial, target: Host, expected) -> None:
    """Restore the backup until that succeeds. A member must refuse what a failed attempt left, or find all data."""
    directory = Path(target.directory)

    def restore_file() -> None:
        backup_file.restore(FILE, directory, cluster=None, member_id=1, voters=[1])

    def attempt() -> bool:
        if directory.exists() and any(directory.iterdir()) and not target.node.is_off:
            threads.run_on(target.number, check_unless_refused, target, expected)
            shutil.rmtree(directory)
        return run_command(target, restore_file)

    trial.repeat("restore", attempt)
    trial.disarm()
    cut_power(target)
    threads.run_on(target.number, open_and_check, target, expected)


def prepare(trial: Trial) -> tuple[Host, Host]:
    """Start a group, save a first backup, and write more. Returns a member and the machine that saves backups."""
    trial.has_admin_endpoints = True
    FILE.parent.mkdir()
    member, workstation = trial.start_with_data(), trial.new_host()
    save(trial, workstation)
    trial.write(member)
    return member, workstation


def save_and_check(trial: Trial, workstation: Host, victim: Host) -> None:
    expected = trial.workload.acknowledged_so_far()
    trial.arm(victim)
    save(trial, workstation)
    trial.disarm()
    cut_power(workstation)
    check_file()
    restore(trial, new_target(trial), expected)


def send_backup(trial: Trial) -> None:
    member, workstation = prepare(trial)
    save_and_check(trial, workstation, victim=member)


def save_backup(trial: Trial) -> None:
    _, workstation = prepare(trial)
    save_and_check(trial, workstation, victim=workstation)


def restore_backup(trial: Trial) -> None:
    _, workstation = prepare(trial)
    expected = trial.workload.acknowledged_so_far()
    save(trial, workstation)
    target = new_target(trial)
    trial.arm(target)
    restore(trial, target, expected)


def version_of(api) -> int:
    with api.snapshot() as snapshot:
        return snapshot.version


def check_has_jumped(api, highest: int) -> None:
    """`highest` is a version of the store's earlier life, which could have issued many more."""
    if (version := version_of(api)) <= highest + 10**9:
        violation("a version can be issued again", f"{version} follows {highest}")


def start_restored(trial: Trial) -> None:
    """The first start of a restored member is struck. Whichever start succeeds must show only new versions."""
    member, _ = prepare(trial)
    highest = threads.run_on(member.number, version_of, member.api)
    target = new_target(trial)

    def restore_file() -> None:
        backup_file.restore(FILE, Path(target.directory), cluster=None, member_id=1, voters=[1])

    def open_restored() -> None:
        store, api = target.open()
        with store:
            check_has_jumped(api, highest)

    trial.repeat("restore", lambda: run_command(target, restore_file))
    trial.arm(target)
    trial.repeat("open", lambda: run_command(target, open_restored))
    trial.disarm()
    cut_power(target)
    trial.repeat("open", lambda: run_command(target, open_restored))


def recover(trial: Trial) -> None:
    """The only member is recovered, and then continues with all its writes, but with new versions."""
    member = trial.start_with_data()
    highest = threads.run_on(member.number, version_of, member.api)
    trial.stop([member])
    trial.machines, trial.members = [], []  # nothing may start it meanwhile

    def recover_directory() -> None:
        member.cluster_name = str(recovery.recover(member.directory, 1, member.address).cluster_id)

    trial.arm(member)
    trial.repeat("recover", lambda: run_command(member, recover_directory))
    trial.disarm()
    cut_power(member)
    trial.machines, trial.members = [member], [member]
    member.start()
    trial.expect_health("after the recovery", 70)
    threads.run_on(member.number, check_has_jumped, member.api, highest)
