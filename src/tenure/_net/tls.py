"""The Python exports of `tls.pyx`."""

# ruff: noqa: F401
from tenure._net.compiled import (
    IDENTITY_BYTES,
    KEY_BYTES,
    MAX_SECRETS,
    SecureContext,
    member_context,
    secret_context,
    server_context,
)
