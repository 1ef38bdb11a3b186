"""Turns leases off by default where the hypervisor is known to stop a guest's clocks (hazard H09).

Each member decides for itself when it starts. Only the leader's choice matters: a member without leases still makes the
promises that its leader asks for, and a stopped clock only makes a promise last longer.
"""

import copy
from pathlib import Path
lazy from collections.abc import Iterable

from tenure.engine._network.addresses import is_loopback
lazy from tenure.config import Config

SYSFS = Path("/sys")
VENDOR_FILE = "class/dmi/id/sys_vendor"
PRODUCT_FILE = "class/dmi/id/product_name"
CLOCK_SOURCES_FILE = "devices/system/clocksource/clocksource0/available_clocksource"


def why_no_leases(config: Config, hosts: Iterable[str]) -> str | None:
    """Explain to the operator why this member defaults to "read_index". Returns None if it does not.

    `hosts` are the host that the member listens on, and every host at which a member is known to be reached.

    A member that listens on loopback hears only from its own machine, even if the group grows later, because peers send
    only on connections that they have dialled. A pause then stops its lease together with all the promises behind it.
    The other hosts are checked because they can reveal a proxy in front of the member. Names are not resolved: a
    machine's own name often means loopback only on that machine.
    """
    if config.reads is not None or all(map(is_loopback, hosts)):
        return None
    try:
        if (hypervisor := clock_stopping_hypervisor()) is None:
            return None
        cause = f"this machine runs on {hypervisor}, where maintenance can stop its clock and make lease reads stale"
    except OSError as error:
        cause = f"tenure cannot tell whether a hypervisor may stop this machine's clock ({error})"
    return (
        f'`reads` defaults to "read_index", because {cause}. Every read asks a majority while this member leads. '
        'To choose for yourself, set `reads`: see "Virtual machines" in docs/guarantees.md'
    )


def without_leases(config: Config) -> Config:
    """Return a copy of `config` with `reads="read_index"`."""
    result = copy.copy(config)  # `dataclasses.replace` would repeat the warnings about unsafe settings
    object.__setattr__(result, "reads", "read_index")
    return result


def clock_stopping_hypervisor() -> str | None:
    """Return the name of this machine's hypervisor if its vendor says that a pause stops the guest's clocks."""
    vendor, product = read_sysfs(VENDOR_FILE), read_sysfs(PRODUCT_FILE)
    if vendor.startswith("VMware") or product.startswith("VMware"):
        return "VMware"
    # The vendor alone is not enough, since Microsoft also makes laptops. The clock source reveals a guest without DMI.
    if (vendor, product) == ("Microsoft Corporation", "Virtual Machine") or "hyperv" in read_sysfs(CLOCK_SOURCES_FILE):
        return "Azure or Hyper-V"
    return None


def read_sysfs(name: str) -> str:
    try:
        return (SYSFS / name).read_bytes().decode(errors="replace").strip()
    except FileNotFoundError:  # not every machine has DMI, and not every container has /sys
        return ""
