"""Runs the README's two commands on a minimal Debian that has only the README's packages and conda-forge's Python.

It needs root. An unprivileged user runs them in a fresh clone of HEAD. The chroot is in build/stock, and is kept after
a failure. It inherits the host's mirror, DNS, proxy and certificate settings, but shares no directories.
"""

import argparse
import os
import re
import shutil
import ssl
import subprocess
import sys
from pathlib import Path

from tests.harness.file_lock import one_at_a_time
from tests.harness.tree import ROOT
from tests.release_check import programs

SUITES = {"12": "bookworm", "13": "trixie"}
COMMANDS = ("make demo", "make test")
USER = "user"
CLONE = f"home/{USER}/tenure"
PYTHON = "opt/python"
CERTIFICATES = "etc/host-certificates.crt"
INHERITED = re.compile(r"(https?|no)_proxy|PIP_(DEFAULT_)?TIMEOUT|TENURE_JOBS", re.IGNORECASE)
MOUNTS = Path("/proc/self/mountinfo")

# Private namespaces hide the mounts from the host, and clean up mounts and processes on exit.
ISOLATED = ("unshare", "--mount", "--propagation=private", "--pid", "--kill-child", "--mount-proc")
# Keep the shell as PID 1, since tests wait for orphans to be reaped.
ENTER = """
mount --bind "$0" "$0"
mount -t proc proc "$0/proc"
mount -t sysfs -o ro sysfs "$0/sys"
mount -t tmpfs tmpfs "$0/dev/shm"
mount -t devpts -o newinstance,ptmxmode=666 devpts "$0/dev/pts"
chroot "$0" "$@"
exit
"""


def chosen_release() -> str:
    return os.environ.get("TENURE_STOCK_DEBIAN") or "13"


def unmet_need() -> str:
    """Return the missing prerequisite, or an empty string."""
    if os.geteuid() != 0:
        return "only root can run debootstrap"
    if not shutil.which("debootstrap"):
        return "debootstrap is not installed: apt install debootstrap"
    return "" if shutil.which("micromamba") else "micromamba is not installed, and Debian's own Python is too old"


def packages_of_the_readme() -> list[str]:
    (packages,) = re.findall(r"^ +sudo apt install (.+)$", (ROOT / "README.md").read_text("utf-8"), re.MULTILINE)
    return packages.split()


def host_mirror() -> list[str]:
    """Return the host's Debian mirror as an argument list, or [] for debootstrap's default."""
    if not shutil.which("apt-get"):
        return []
    query = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
    return re.findall(r"^https?://\S+", subprocess.check_output(query, text=True), re.MULTILINE)[:1]


def pip_setting(name: str) -> str | None:
    listed = subprocess.check_output([sys.executable, "-m", "pip", "config", "list"], text=True)
    by_section = dict(re.findall(rf"^(\S+)\.{name}='(.*)'$", listed, re.MULTILINE))
    return by_section.get(":env:") or by_section.get("install") or by_section.get("global")


def run_inside(root: Path, *command: str, **variables: str) -> None:
    environment = {name: value for name, value in os.environ.items() if INHERITED.fullmatch(name)}
    environment |= {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **variables}
    subprocess.run([*ISOLATED, "sh", "-ec", ENTER, root, *command], env=environment, check=True)


def run_as_user(root: Path, command: str) -> None:
    print(f"{USER}$ {command}", flush=True)
    variables = {"HOME": f"/home/{USER}", "USER": USER}
    if (root / CERTIFICATES).exists():
        variables["PIP_CERT"] = f"/{CERTIFICATES}"
    if index := pip_setting("index-url"):
        variables["PIP_INDEX_URL"] = index
    as_user = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups")
    run_inside(root, *as_user, "env", f"--chdir=/{CLONE}", "PATH=/usr/bin:/bin", "sh", "-c", command, **variables)


def create(root: Path, suite: str) -> None:
    """Install the system and the README's packages, and give the user a clone."""
    subprocess.run([*ISOLATED, "debootstrap", "--variant=minbase", suite, root, *host_mirror()], check=True)
    for name in ("etc/hosts", "etc/resolv.conf"):
        (root / name).unlink(missing_ok=True)  # an absolute symlink would point into the host
        shutil.copyfile(Path("/", name), root / name)
    if certificates := pip_setting("cert") or ssl.get_default_verify_paths().cafile:
        shutil.copyfile(certificates, root / CERTIFICATES)
        (root / "etc/apt/apt.conf.d/host").write_text(f'Acquire::https::CaInfo "/{CERTIFICATES}";\n')
    run_inside(root, "apt-get", "update", "-qq")
    install = ("apt-get", "install", "-qq", "--no-install-recommends", "-o", "Dpkg::Use-Pty=0")
    run_inside(root, *install, *packages_of_the_readme(), DEBIAN_FRONTEND="noninteractive")
    programs.install("python=3.15", root / PYTHON, "--relocate-prefix", f"/{PYTHON}", "--always-copy")
    (root / "usr/bin/python3.15").symlink_to(f"/{PYTHON}/bin/python3.15")
    run_inside(root, "useradd", "--create-home", "--user-group", USER)
    # Use --no-local: with hard links, `chown` would also affect this repository's files.
    subprocess.run(["git", "clone", "--quiet", "--no-local", ROOT, root / CLONE], check=True)
    run_inside(root, "chown", "--recursive", f"{USER}:", f"/{CLONE}")


def remove(root: Path) -> None:
    """Delete the chroot unless it contains a mount point. `rm` alone would not detect a bind mount."""
    for line in MOUNTS.read_text(errors="surrogateescape").splitlines():
        point = Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), line.split(" ")[4]))
        if point.is_relative_to(root.resolve()):
            raise SystemExit(f"{root} was not deleted, because {point} is a mount point. Unmount it first.")
    subprocess.run(["rm", "--recursive", "--force", "--one-file-system", root], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=SUITES, help="of Debian")
    parser.add_argument("--run", metavar="COMMAND", help="only run this, as the user, in the system that was kept")
    arguments = parser.parse_args()
    if need := unmet_need():
        raise SystemExit(need)
    root = ROOT / "build" / "stock" / f"debian-{arguments.release}"
    os.umask(0o022)  # the user must be able to read what is copied in
    root.parent.mkdir(mode=0o700, parents=True, exist_ok=True)  # hide the chroot's setuid programs from host users
    with one_at_a_time(root.with_suffix(".lock")):
        try:
            if arguments.run:
                run_as_user(root, arguments.run)
                return
            remove(root)
            create(root, SUITES[arguments.release])
            for command in COMMANDS:
                run_as_user(root, command)
        except subprocess.CalledProcessError as error:
            raise SystemExit(
                f"A command ended with status {error.returncode}; see above. The system is kept in {root}. "
                f"To work in it: python -m tests.release_check.stock {arguments.release} --run bash"
            ) from None
        remove(root)


if __name__ == "__main__":
    main()
