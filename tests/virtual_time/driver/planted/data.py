"""Bugs in reading and writing."""

import itertools
import random

from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.planted.planting import in_api, instead_of
from tests.virtual_time.driver.workloads.redis_connection import RedisConnection

import tenure
from tenure import errors
from tenure.engine._machines import comparisons
from tenure.engine._machines.repairs import Repairs
from tenure.replicated import Replicated
from tenure.replicated._machine import ReplicatedMachine

# ---- the store


@in_api("append")
def write_twice(append, key, token, **options):
    append(key, token, **options)
    return append(key, token, **options)


@in_api("append")
def drop_writes(append, key, token, **options):
    return append(key, b"", **options)


@in_api("append")
def refuse_after_writing(append, key, token, **options):
    append(key, token, **options)
    raise errors.Overloaded("planted")


@in_api("append")
def reply_with_wrong_length(append, key, token, **options):
    return append(key, token, **options) - 1


@instead_of(tenure, "Config")
def never_sync(config, **settings):
    return config(**settings, fsync="never")


@in_api("get")
def read_zero(get, key, **options):
    return b"0"


@in_api("get")
def lose_values_at_random(get, key, **options):
    return get(key, **options) if random.random() < 0.5 else None


@in_api("get")
def truncate_values(get, key, **options):
    value = get(key, **options)
    return value and value[:-1]


@in_api("set")
def ignore_ttl(set_key, key, value, ex, **options):
    return set_key(key, value, **options)


@in_api("get_many")
def read_keys_at_different_times(get_many, keys, **options):
    return [b"1", *get_many(keys, **options)[1:]]


# ---- a replicated class


@in_api("read")
def read_initial_state(read, query, **options):
    return query(Ledger())


@instead_of(Replicated, "call")
def skip_rollback(call, replicated, command, token, *arguments):
    if command is Ledger.add_and_fail:
        call(replicated, Ledger.add, token, b"")
    return call(replicated, command, token, *arguments)


numbers = itertools.count()


@instead_of(ReplicatedMachine, "digests")
def draw_digests(digests, machine, check_time):
    return {"entries": next(numbers)}, {}


@instead_of(comparisons, "choose_donor")
def count_all_votes_alike(choose_donor, digests, ranks, *arguments, **options):
    return choose_donor(digests, dict.fromkeys(ranks, 0), *arguments, **options)


@instead_of(Repairs, "on_decision")
def never_repair(on_decision, repairs, decision, checked_index):
    pass


# ---- the Redis protocol; these change the commands on their way to the server


@instead_of(RedisConnection, "send")
def pop_without_removing(send, connection, commands, timeout_s):
    is_pop = commands[0][0] == b"BLMOVE"
    send(connection, [[b"LINDEX", b"waiting", b"0"]] if is_pop else commands, timeout_s)


@instead_of(RedisConnection, "reply")
def reply_null_to_pops(reply, connection):
    value = reply(connection)
    return None if isinstance(value, bytes) else value


@instead_of(RedisConnection, "send")
def reverse_pipelines(send, connection, commands, timeout_s):
    send(connection, commands[::-1] if commands[0][0] == b"RPUSH" else commands, timeout_s)


@instead_of(RedisConnection, "send")
def read_before_pipelined_writes(send, connection, commands, timeout_s):
    send(connection, [[b"GET", b"missing"] if command[0] == b"GET" else command for command in commands], timeout_s)


@instead_of(RedisConnection, "send")
def read_after_pipelined_writes(send, connection, commands, timeout_s):
    final_value = b"".join(command[2] for command in commands if command[0] == b"APPEND")
    send(connection, [[b"ECHO", final_value] if command[0] == b"GET" else command for command in commands], timeout_s)


@instead_of(RedisConnection, "send")
def send_no_invalidations(send, connection, commands, timeout_s):
    send(connection, [[b"PING"]] if commands[0][0] == b"CLIENT" else commands, timeout_s)
