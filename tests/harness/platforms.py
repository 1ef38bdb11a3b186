"""Imitates what Linux shows under /sys on various platforms."""

from typing import NamedTuple
lazy from pathlib import Path


class Platform(NamedTuple):
    """A machine's DMI names and clock sources. None means that the file is missing."""

    vendor: str | None = None
    product: str | None = None
    clock_sources: str | None = "tsc hpet acpi_pm "

    def write_sysfs(self, root: Path) -> Path:
        """Create the files below `root`, and return it."""
        files = {
            "class/dmi/id/sys_vendor": self.vendor,
            "class/dmi/id/product_name": self.product,
            "devices/system/clocksource/clocksource0/available_clocksource": self.clock_sources,
        }
        root.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            if text is not None:
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_text(text + "\n")
        return root

    def launcher(self, root: Path) -> list[str]:
        """Return the prefix for a command that sees this platform, in its own mount namespace. Requires root."""
        return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys && exec "$@"', str(self.write_sysfs(root))]


AZURE = Platform("Microsoft Corporation", "Virtual Machine")
KVM = Platform("QEMU", "Standard PC (Q35 + ICH9, 2009)", "kvm-clock tsc ")
