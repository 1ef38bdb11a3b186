"""Generates test certificates with the `openssl` command."""

import secrets
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.harness.skips import installed

ELLIPTIC = ("ec", "ec_paramgen_curve:P-256")


@dataclass(frozen=True)
class Certificate:
    certificate: str
    key: str


class Authority:
    """A certificate authority in its own directory."""

    def __init__(self, directory: Path, name: str = "authority", *, days: int = 90) -> None:
        """`days` is how long all its certificates last. Below 30 days, members warn about the expiry."""
        self._days = days
        self.directory = directory
        self.directory.mkdir(parents=True, exist_ok=True)
        self.certificate = str(directory / f"{name}.crt")
        self._key = str(directory / f"{name}.key")
        extensions = ("basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign")
        self._make(name, ELLIPTIC, ("-signkey", self._key), extensions)

    def issue(self, name: str = "member", *, kind: tuple[str, ...] = ELLIPTIC) -> Certificate:
        """A certificate for this machine's loopback addresses."""
        signer = ("-CA", self.certificate, "-CAkey", self._key, "-set_serial", str(secrets.randbits(63)))
        names = "subjectAltName=DNS:localhost,IP:127.0.0.1,IP:::1"
        return self._make(
            name, kind, signer, (names, "basicConstraints=critical,CA:FALSE", "authorityKeyIdentifier=keyid")
        )

    def _make(
        self, name: str, kind: tuple[str, ...], signer: tuple[str, ...], extensions: tuple[str, ...]
    ) -> Certificate:
        """Create and sign a CSR. OpenSSL 1.1.1, used in the wheel build images, cannot do both in one step."""
        certificate, key, request, listed = (
            str(self.directory / f"{name}.{end}") for end in ("crt", "key", "csr", "ext")
        )
        Path(listed).write_text("\n".join([*extensions, "subjectKeyIdentifier=hash\n"]))
        openssl(
            *("req", "-new", "-newkey", kind[0], "-pkeyopt", kind[1], "-nodes"),
            *("-subj", f"/CN={name}", "-keyout", key, "-out", request),
        )
        openssl(
            "x509", "-req", "-in", request, *signer, "-days", str(self._days), "-extfile", listed, "-out", certificate
        )
        return Certificate(certificate, key)


def openssl(*arguments: str) -> None:
    done = subprocess.run([installed("openssl"), *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
