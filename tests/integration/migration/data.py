"""Creates, mutates and compares keys of every Redis type and encoding."""

import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor

from .servers import Client

LIBRARY = "#!lua name=one\nredis.register_function('one', function() return 1 end)"
ELEMENTS = [0, 12, 13, -1, 127, 128, -4096, 32767, -40000, 2**23, -(2**31), 2**63 - 1, "007", "", "a" * 63, b"\xff\r\n"]
DATABASES = (0, 3)
CREATE = [
    "SET string:{n} {r}",
    "SET session:{n} {r} EX 7200",
    "RPUSH list:{n} a {r} c",
    "SADD set:{n} {r} x y",
    "HSET hash:{n} count 1 f{r} v",
    "ZADD zset:{n} 0.{r} a 2 m{r}",
    "XADD stream:{n} MAXLEN ~ 50 * f {r}",
    "PFADD hll:{n} {r} a",
    "SETBIT bits:{n} 1{n:.2} 1",
    "GEOADD geo:{n} 13.{r} 52.5 p{r}",
]
CHANGE = [
    "INCR string:{n}",
    "INCRBYFLOAT float 0.1",
    "EXPIRE hash:{n} 9000 NX",
    "PERSIST session:{n}",
    "GETEX session:{n} EX 8000",
    "LMOVE list:{n} queue LEFT RIGHT",
    "SPOP set:{n}",
    "HINCRBY hash:{n} count 3",
    "ZPOPMIN zset:{n}",
    "PFCOUNT hll:{n}",
    "DEL bits:{n}",
    "COPY session:{n} session:{n} DB 3 REPLACE",
    "XADD jobs * job {r}",
    "XREADGROUP GROUP workers w{n:.1} COUNT 1 STREAMS jobs >",
    "XAUTOCLAIM jobs workers w{n:.1} 0 0 COUNT 1",
    "EVAL return(redis.call('APPEND','log',redis.call('INCR','scripts')%10)) 0",
]


def fill(client, keys=100):
    pipe = client.pipeline(transaction=False)
    for n in range(keys // len(CREATE)):
        for line in CREATE:
            pipe.execute_command(*line.format(n=str(n), r=n * 7919).split())
    for size, elements in (("small", ELEMENTS), ("large", [*ELEMENTS, "b" * 300, "c" * 20000, *range(1000, 1600)])):
        pipe.rpush(f"{size} list", *elements).sadd(f"{size} set", *elements)
        pipe.hset(f"{size} hash", mapping=dict(zip(elements, reversed(elements), strict=True)))
        scores = {element: n / 3 for n, element in enumerate(elements)}
        pipe.zadd(f"{size} zset", scores | {"top": "inf", "bottom": "-inf"})
    for element in [*ELEMENTS, "compressible " * 500]:
        pipe.set(element, element)
    pipe.sadd("16 bits", -5, 7).sadd("32 bits", -5, 2**20).sadd("64 bits", -5, 2**40).pfadd("dense", *range(3000))
    for n in range(1, 230):
        pipe.xadd("jobs", {"job": n} if n % 3 else {"other": n, "fields": ""}, id=f"{n}-{9 - n % 7}")
    pipe.xgroup_create("jobs", "workers", 0).xreadgroup("workers", "w", {"jobs": ">"}, count=5).xdel("jobs", "2-7")
    pipe.xgroup_create("empty stream", "idle", mkstream=True).set("elsewhere", 3, ex=7200).move("elsewhere", 3)
    pipe.execute()
    if client.knows("FUNCTION"):
        client("FUNCTION LOAD", LIBRARY)


@contextlib.contextmanager
def writing(server, keys=100):
    """Change keys continuously during the block. The key "rounds" counts the batches."""
    stop = threading.Event()

    def write():
        rng = random.Random(1)
        with Client(server.port) as client:
            while not stop.wait(0.02):
                pipe = client.pipeline(transaction=rng.random() < 0.5)
                for line in rng.choices(CREATE + CHANGE, k=20):
                    n = str(rng.randrange(keys // len(CREATE)))
                    pipe.execute_command(*line.format(n=n, r=rng.randrange(10**6)).split())
                pipe.incr("rounds").execute()

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
            writer.result()


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def stream_view(reply):
    info = pairs(reply)
    groups = [
        (group[b"name"], group[b"last-delivered-id"], [(id, owner, count) for id, owner, _, count in group[b"pending"]])
        for group in map(pairs, info[b"groups"])
    ]
    return info[b"entries"], info[b"last-generated-id"], groups


VIEWS = {
    b"string": (lambda key: ("PFCOUNT", key, "none") if key.startswith(b"hll:") else ("GET", key), lambda reply: reply),
    b"list": (lambda key: ("LRANGE", key, 0, -1), list),
    b"set": (lambda key: ("SMEMBERS", key), set),
    b"hash": (lambda key: ("HGETALL", key), pairs),
    b"zset": (lambda key: ("ZRANGE", key, 0, -1, "WITHSCORES"), lambda flat: (flat[::2], [*map(float, flat[1::2])])),
    b"stream": (lambda key: ("XINFO", "STREAM", key, "FULL", "COUNT", 0), stream_view),
}


def ask_all(client, commands):
    replies = []
    for start in range(0, len(commands), 1000):
        pipe = client.pipeline(transaction=False)
        for command in commands[start : start + 1000]:
            pipe.execute_command(*command)
        replies += pipe.execute()
    return replies


def contents(server, *, exact_ttls=True):
    """The type, value and expiry of every key, by database and name."""
    found = {}
    for database in DATABASES:
        with Client(server.port, database) as client:
            keys = client("KEYS *")
            types = ask_all(client, [("TYPE", key) for key in keys])
            values = ask_all(client, [VIEWS[type][0](key) for key, type in zip(keys, types, strict=True)])
            expiries = ask_all(client, [("PEXPIRETIME" if exact_ttls else "TTL", key) for key in keys])
        for key, type, value, expiry in zip(keys, types, values, expiries, strict=True):
            found[database, key] = type, VIEWS[type][1](value), expiry if exact_ttls else round(expiry / 3600)
    return found


def assert_equal(one, other):
    exact_ttls = one.knows("PEXPIRETIME")
    expected, found = contents(one, exact_ttls=exact_ttls), contents(other, exact_ttls=exact_ttls)
    assert expected
    assert not expected.keys() ^ found.keys()
    for key, value in expected.items():
        assert (key, found[key]) == (key, value)
    return len(expected)
