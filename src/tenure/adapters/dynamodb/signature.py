"""Verifies AWS Signature Version 4, which authenticates a request and protects it from tampering.

The secret key is never sent. The client signs the request's headers and a digest of its body, using a key derived from
the secret, the date, the region and the service name. The server computes the signature too and compares the two.
"""

import hmac
import re
from datetime import UTC, datetime
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple
from urllib.parse import quote
lazy from collections.abc import Mapping

from tenure.adapters.dynamodb.errors import ApiError
from tenure.engine._network.password_files import refuse_placeholder
from tenure.errors import InvalidArgument

__all__ = ["Verifier"]

ALGORITHM = "AWS4-HMAC-SHA256"
MAX_SKEW_S = 15 * 60
MAX_HEADERS = 50
SPACES_PATTERN = re.compile(" +")


class Authorization(NamedTuple):
    """The fields of an Authorization header."""

    key: str
    day: str
    region: str
    service: str
    headers: list[str]
    signature: str


class Verifier:
    """Verifies request signatures against a set of access keys."""

    def __init__(self, secrets: Mapping[str, str]) -> None:
        """`secrets` maps access key ids to secret keys. Raises `InvalidArgument` if they would protect nothing."""
        if not secrets:
            raise InvalidArgument("keys: is empty: add an access key, or pass None to accept any client", field="keys")
        for secret in secrets.values():
            refuse_placeholder("keys", secret)
        self.secrets = dict(secrets)

    def verify(self, method: str, path: str, headers: Mapping[bytes, bytes], body: bytes, now: float) -> None:
        """Check that the request was signed recently with a known key. Header names must be in lower case.

        Raises:
            ApiError: the signature is missing or invalid. The error has the name that SDKs expect.
        """
        authorization = parse_authorization(header_value(headers, "authorization"))
        stamp = header_value(headers, "x-amz-date")
        check_time(stamp, authorization.day, now)
        secret = self.secrets.get(authorization.key)
        if secret is None:
            raise ApiError("UnrecognizedClientException", "The security token included in the request is invalid.")
        signed = "\n".join(
            f"{name}:{SPACES_PATTERN.sub(' ', header_value(headers, name).strip())}" for name in authorization.headers
        )
        request = "\n".join(
            (method, quote(path, safe="/~"), "", signed, "", ";".join(authorization.headers), sha256(body).hexdigest())
        )
        scope = scope_of(authorization)
        text = "\n".join((ALGORITHM, stamp, scope, sha256(request.encode()).hexdigest()))
        key = signing_key(secret, authorization.day, authorization.region, authorization.service)
        expected = hmac.digest(key, text.encode(), "sha256").hex()
        if not hmac.compare_digest(expected.encode(), authorization.signature.encode()):
            raise ApiError(
                "InvalidSignatureException",
                "The request signature we calculated does not match the signature you provided. "
                "Check your AWS Secret Access Key and signing method. Consult the service documentation for details.",
            )


def header_value(headers: Mapping[bytes, bytes], name: str) -> str:
    return headers.get(name.encode(), b"").decode("latin-1")


def parse_authorization(header: str) -> Authorization:
    if not header:
        raise ApiError("MissingAuthenticationTokenException", "Request is missing Authentication Token")
    algorithm, _, rest = header.strip().partition(" ")
    if algorithm != ALGORITHM:
        raise ApiError("IncompleteSignatureException", f"Unsupported AWS 'algorithm': '{algorithm[:40]}'")
    parts = dict(part.strip().partition("=")[::2] for part in rest.split(","))
    missing = [name for name in ("Credential", "Signature", "SignedHeaders") if not parts.get(name)]
    if missing:
        raise ApiError(
            "IncompleteSignatureException",
            " ".join(f"Authorization header requires '{name}' parameter." for name in missing),
        )
    scope = parts["Credential"].split("/")
    headers = parts["SignedHeaders"].lower().split(";")
    if len(scope) < 5 or scope[-1] != "aws4_request":
        raise ApiError("IncompleteSignatureException", "Credential must have at least 5 slash-delimited elements")
    if "host" not in headers or len(headers) > MAX_HEADERS:
        raise ApiError("InvalidSignatureException", "'Host' must be a 'SignedHeader' in the AWS Authorization.")
    day, region, service = scope[-4:-1]
    return Authorization("/".join(scope[:-4]), day, region, service, headers, parts["Signature"])


def scope_of(authorization: Authorization) -> str:
    """Return the credential scope of an Authorization header."""
    return f"{authorization.day}/{authorization.region}/{authorization.service}/aws4_request"


def signed_at(stamp: str) -> float:
    """Parse X-Amz-Date as Unix time."""
    try:
        return datetime.strptime(stamp, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        raise ApiError(
            "IncompleteSignatureException",
            "Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header.",
        ) from None


def check_time(stamp: str, day: str, now: float) -> None:
    """Reject a timestamp that is too far from `now`, or does not match the date in the credential scope."""
    signed = signed_at(stamp)
    if not stamp.startswith(day):
        raise ApiError("InvalidSignatureException", "Date in Credential scope does not match YYYYMMDD from the request")
    if signed < now - MAX_SKEW_S:
        raise ApiError("InvalidSignatureException", f"Signature expired: {stamp} is more than 15 min. ago")
    if signed > now + MAX_SKEW_S:
        raise ApiError("InvalidSignatureException", f"Signature not yet current: {stamp} is more than 15 min. ahead")


@lru_cache(64)
def signing_key(secret: str, day: str, region: str, service: str) -> bytes:
    """Derive the signing key for a day, region and service."""
    key = f"AWS4{secret}".encode()
    for part in (day, region, service, "aws4_request"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key
