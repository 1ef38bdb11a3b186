"""Supplies table layouts and signing keys to the compiled GetItem fast path, `tenure._dynamodb.point_reads`."""

from tenure._dynamodb.point_reads import Layout, PointReads
from tenure._dynamodb.signature import Signatures, Signer
from tenure.adapters.dynamodb import keys, numbers, schema, signature
from tenure.adapters.dynamodb.errors import ApiError
lazy from tenure.adapters.dynamodb.signature import Verifier
lazy from tenure.adapters.space import Space

__all__ = ["point_reads"]

SIGNATURE_PLACEHOLDER = "-"  # a placeholder for the signature


def point_reads(space: Space, verifier: Verifier | None) -> PointReads:
    """Create the GetItem fast path over `space`, for one event loop. With a `verifier`, requests must be signed."""
    signatures = None if verifier is None else make_signature_checker(verifier)
    return PointReads(
        space.instant,
        schema.TABLE_PREFIX,
        key_layout,
        try_encode_number,
        signatures,
        getattr(space, "count_read", None),
    )


def make_signature_checker(verifier: Verifier) -> Signatures:
    """Build the fast path's signature checker, which uses `verifier`'s keys but handles only common cases."""

    def signer(authorization: bytes) -> Signer | None:
        """Build a signer from an Authorization header minus its signature. Returns None for a bad header or key id."""
        try:
            parsed = signature.parse_authorization(authorization.decode() + SIGNATURE_PLACEHOLDER)
        except ApiError:
            return None
        secret = verifier.secrets.get(parsed.key)
        if secret is None or parsed.signature != SIGNATURE_PLACEHOLDER:
            return None
        return Signer(
            parsed.key,
            secret,
            parsed.day.encode(),
            signature.scope_of(parsed).encode(),
            tuple(name.encode() for name in parsed.headers),
            signature.signing_key(secret, parsed.day, parsed.region, parsed.service),
        )

    return Signatures(verifier, signer, signed_at, signature.MAX_SKEW_S)


def signed_at(stamp: bytes) -> float:
    """Parse X-Amz-Date as Unix time. Returns 0 if the date is invalid."""
    try:
        return signature.signed_at(stamp.decode())
    except ApiError:
        return 0.0


def key_layout(record: bytes) -> Layout:
    """Return the key layout of the table that `record` describes."""
    table = schema.decode_table(record)
    names = table.key.names()
    return Layout(
        schema.prefix(table.number),
        tuple(name.encode() for name in names),
        tuple(table.kinds[name].encode() for name in names),
        (schema.MAX_PARTITION_BYTES, schema.MAX_SORT_KEY_BYTES)[: len(names)],
    )


def try_encode_number(text: bytes) -> bytes | None:
    """Encode a number for use in a key. Returns None if the number is invalid."""
    try:
        return keys.encode_number(numbers.canonical_number(text.decode()))
    except ApiError:
        return None
