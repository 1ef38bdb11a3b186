"""Reads certificate expiry dates, so that operators can be warned weeks in advance.

Only the dates are read here. OpenSSL has already validated the same file.
"""

import time
from datetime import UTC, datetime
lazy from collections.abc import Iterator, Mapping

from tenure.engine.protocol import Notice

DAY_S = 86_400
EXPIRY_WARNING_DAYS = 30
BEGIN, END = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"
VERSION, UTC_TIME = 0xA0, 0x17
CERTIFICATE_REMEDY = "replace the file, or renew it with `tenure certificate`. It will be reloaded without a restart"
AUTHORITY_REMEDY = 'replace the authority, as in "Replacing credentials" in docs/security.md'


def certificate_notices(
    member_id: int, expiries: Mapping[str, float], authority: str | None = None
) -> tuple[Notice, ...]:
    """Return a notice for each file whose certificate has expired or expires within EXPIRY_WARNING_DAYS.

    `authority` is the file of the certificate authority, which has a different remedy.
    """
    now = time.time()
    return tuple(
        Notice("certificate", (member_id,), expiry_warning(path, expiry, now, is_authority=path == authority))
        for path, expiry in expiries.items()
        if expiry - now < EXPIRY_WARNING_DAYS * DAY_S
    )


def expiry_warning(path: str, expiry: float, now: float, *, is_authority: bool) -> str:
    """Format the warning for an expired or expiring certificate."""
    date = datetime.fromtimestamp(expiry, UTC).date().isoformat()
    remedy = AUTHORITY_REMEDY if is_authority else CERTIFICATE_REMEDY
    if expiry <= now:
        return (
            f"the certificate in {path} expired on {date}: clients, and members that authenticate with certificates, "
            f"refuse it; {remedy}"
        )
    days = int((expiry - now) // DAY_S)
    left = "in less than a day" if days == 0 else f"in {days} day{'s' if days > 1 else ''}"
    return f"the certificate in {path} expires {left}, on {date}: {remedy}"


def expiry_of(text: str) -> float | None:
    """Return the earliest expiry of the PEM certificates in `text`, as Unix time. Returns None if none can be read."""
    import ssl  # imported lazily, so that members without certificates start faster

    try:
        return min((not_after(ssl.PEM_cert_to_DER_cert(pem)) for pem in certificates(text)), default=None)
    except ValueError, IndexError:  # this parser is stricter than OpenSSL, so just skip the expiry warning
        return None


def certificates(text: str) -> Iterator[str]:
    """Yield each PEM certificate in `text`, skipping comments and keys."""
    at = text.find(BEGIN)
    while at >= 0:
        end = text.index(END, at) + len(END)
        yield text[at:end]
        at = text.find(BEGIN, end)


def not_after(der: bytes) -> float:
    """Return a certificate's expiry as Unix time (RFC 5280, 4.1)."""
    _, certificate, _ = parse_der_element(der, 0)
    _, body, _ = parse_der_element(certificate, 0)
    at = 0
    skipped = 4 if body[0] == VERSION else 3  # version (optional), serial number, algorithm, issuer
    for _ in range(skipped):
        _, _, at = parse_der_element(body, at)
    _, validity, _ = parse_der_element(body, at)
    _, _, second = parse_der_element(validity, 0)
    kind, written, _ = parse_der_element(validity, second)
    text = written.decode("ascii")
    if kind == UTC_TIME:  # UTCTime has a two-digit year, which covers 1950 to 2049
        text = ("20" if text[:2] < "50" else "19") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()


def parse_der_element(der: bytes, at: int) -> tuple[int, bytes, int]:
    """Parse the DER element at offset `at`. Returns its tag, its content and the next offset."""
    tag, length = der[at], der[at + 1]
    at += 2
    if length & 0x80:
        count = length & 0x7F
        length = int.from_bytes(der[at : at + count], "big")
        at += count
    return tag, der[at : at + length], at + length
