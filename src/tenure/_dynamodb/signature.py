"""The Python exports of `signature.pyx`."""

# ruff: noqa: F401
from tenure._dynamodb.compiled import Signatures, Signer
