"""The Python exports of `redis_driver.pyx`."""

# ruff: noqa: F401
from tenure._dev.compiled import RedisDriver
