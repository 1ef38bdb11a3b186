"""Certificates for tests, made with the `openssl` command as an operator would make them."""

from __future__ import annotations

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest


@dataclass(frozen=True)
class Certificate:
    certificate: str
    key: str


class Authority:
    """A certificate authority in its own directory."""

    def __init__(self, directory: Path, name: str = "authority") -> None:
        if shutil.which("openssl") is None:
            pytest.skip("needs the openssl command")
        self.directory = directory
        self.directory.mkdir(parents=True, exist_ok=True)
        self.certificate = str(directory / f"{name}.crt")
        self._key = str(directory / f"{name}.key")
        openssl(
            *("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"),
            *("-subj", f"/CN={name}", "-keyout", self._key, "-out", self.certificate),
            *("-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign,cRLSign"),
        )

    def issue(self, name: str = "member", *, kind: tuple[str, ...] = ("ec", "ec_paramgen_curve:P-256")) -> Certificate:
        """A certificate for this machine's loopback addresses."""
        certificate, key = str(self.directory / f"{name}.crt"), str(self.directory / f"{name}.key")
        openssl(
            *("req", "-x509", "-newkey", kind[0], "-pkeyopt", kind[1], "-nodes", "-days", "2", "-subj", f"/CN={name}"),
            *("-keyout", key, "-out", certificate, "-CA", self.certificate, "-CAkey", self._key),
            *("-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1"),
            *("-addext", "basicConstraints=critical,CA:FALSE"),
        )
        return Certificate(certificate, key)


def openssl(*arguments: str) -> None:
    done = subprocess.run(["openssl", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
