"""Builds what the guest boots: Debian's kernel, and an initramfs with BusyBox, this interpreter and tenure.

The kernel and BusyBox are downloaded once and unpacked in build/guest, so root is not needed.
"""

import compileall
import importlib.resources
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.harness.file_lock import one_at_a_time
from tests.harness.tree import ROOT

PROGRAMS = {"qemu-system-x86_64": "qemu-system-x86", "socat": "socat", "/sbin/mkfs.ext4": "e2fsprogs"}
DOWNLOADS = ROOT / "build" / "guest"
DRIVERS = ("virtio", "failover", "net_failover")  # name prefixes of the guest's kernel modules
UNUSED = shutil.ignore_patterns(
    *("site-packages", "test", "config-*", "distutils", "ensurepip", "idlelib", "lib2to3", "pydoc_data", "tkinter"),
    *("_test*", "_tkinter*", "*.opt-?.pyc", "_bench", "_dev"),
)
GUEST_IP = "10.0.2.15"
INIT = f"""#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mv /drivers /lib/modules/$(uname -r)
depmod
modprobe -a virtio_pci virtio_net
ip link set lo up
ip link set eth0 up
ip address add {GUEST_IP}/24 dev eth0
PYTHONHOME=/ /bin/python /agent.py
reboot -f
"""


def unmet_need() -> str:
    """Return the reason why this machine cannot run a guest, or an empty string if it can."""
    try:
        is_debian = platform.freedesktop_os_release()["ID"] == "debian"
    except OSError:
        is_debian = False
    if not is_debian or platform.machine() != "x86_64":
        return "the guest can only be built on Debian for x86-64"
    missing = [package for program, package in PROGRAMS.items() if not shutil.which(program)]
    return f"the guest needs more programs: apt install {' '.join(missing)}" if missing else ""


def build_image(folder: Path) -> None:
    """Create the files `kernel` and `initramfs` in `folder`."""
    packages, root = unpacked_packages(), folder / "root"
    for name in ("bin", "data", "dev", "drivers", "etc", "lib/modules", "lib64", "proc", "sys", "tmp"):
        (root / name).mkdir(parents=True)
    shutil.copy(next(packages.glob("boot/vmlinuz-*")), folder / "kernel")
    for driver in packages.rglob("*.ko*"):
        if driver.name.startswith(DRIVERS):
            shutil.copy(driver, root / "drivers")
    shutil.copy(next(packages.rglob("bin/busybox")), root / "bin")
    copy_python(root)
    shutil.copy(Path(__file__).with_name("agent.py"), root)
    (root / "etc/passwd").write_text("root:x:0:0::/tmp:/bin/sh\n")
    (root / "init").write_text(INIT)
    (root / "init").chmod(0o755)
    subprocess.run("find . | bin/busybox cpio -o -H newc > ../initramfs", shell=True, cwd=root, check=True)


def unpacked_packages() -> Path:
    DOWNLOADS.mkdir(parents=True, exist_ok=True)
    unpacked, unfinished = DOWNLOADS / "packages", DOWNLOADS / "unfinished"
    with one_at_a_time(DOWNLOADS / "lock"):
        if not unpacked.exists():
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir()
            dependencies = subprocess.check_output(["apt-cache", "depends", "linux-image-cloud-amd64"], text=True)
            kernel = re.search(r"linux-image-\d\S+", dependencies)[0]
            subprocess.run(["apt-get", "-qq", "download", kernel, "busybox-static"], cwd=unfinished, check=True)
            for package in list(unfinished.glob("*.deb")):
                subprocess.run(["dpkg", "--extract", package, unfinished], check=True)
            unfinished.rename(unpacked)
    return unpacked


def copy_python(root: Path) -> None:
    """Copy the interpreter, its standard library, tenure, and the shared libraries that they load."""
    library, package = Path(sysconfig.get_path("stdlib")), importlib.resources.files("tenure")
    compileall.compile_dir(package, quiet=1)  # this would take minutes under emulation
    shutil.copy(sys.executable, root / "bin/python")
    shutil.copytree(library, root / "lib" / library.name, ignore=UNUSED)
    shutil.copytree(package, root / "lib" / library.name / "tenure", ignore=UNUSED)
    modules = list(root.rglob("*.so"))
    loaded = subprocess.check_output(["ldd", os.path.realpath(sys.executable), *modules], text=True)
    libraries = {
        shutil.copy(path, root / ("lib64" if "ld-linux" in path else "lib"))
        for path in set(re.findall(r"(/\S+) \(0x", loaded))
    }
    subprocess.run(["strip", "--strip-debug", *modules, *libraries], check=True)
