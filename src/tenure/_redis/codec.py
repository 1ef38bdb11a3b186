"""The Python exports of `_redis/commands/codec.pyx`."""

# ruff: noqa: F401
from tenure._redis.commands.compiled import ReplyError, decode, encode
