"""The Python exports of `_redis/commands/codec.pyx`."""

# ruff: noqa: F401
from tenure._redis.commands.compiled import ReplyError, append_strings, decode, encode, encode_command
