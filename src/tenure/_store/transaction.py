"""The Python exports of `transaction.pyx`."""

# ruff: noqa: F401
from tenure._store.compiled import CHANGED, DONE, FULL, NOT_HELD
from tenure._store.compiled import decode_transaction_answer as decode
from tenure._store.compiled import encode_transaction as encode
