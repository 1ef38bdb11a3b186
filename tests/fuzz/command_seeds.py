"""Seeds for the `redis` target: short sessions in which every command succeeds.

They use the abbreviations of `_dev/fuzz/commands.pyx`. All names are one byte long, and all counts are 1; the fuzzer
chooses other sizes. Requests are inline, since a mutation of an array mostly breaks its framing.
"""

import struct

from tenure._api import pins
from tenure._api.codec_python import pack
from tenure._api.cross_group.turn_ranges import TurnRanges, turn_name
from tenure._dev.redis_driver import RedisDriver
from tenure._redis import codec
from tenure._store import deduplication, locks, transaction
from tenure._wire import two_phase_commit

HEADER = bytes(10)

STRING = "SET k v; SET n 10"
HASH = "HSET h g 1 ... f v"
LIST = "RPUSH l b ... a"
SET = "SADD s b ... a; SADD t a 1"
SORTED_SET = "ZADD z 2 c ... 1 a; ZADD y 0 a 0 c"
STREAM = "XADD x 1-1 ... f v; ... XADD x * f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >"
POINTS = "GEOADD w 15 37 b ... 13.3 38.1 a"
LIBRARY = r'''FUNCTION LOAD REPLACE "#!lua name=lib\nredis.register_function{function_name='fn',
    callback=function(k,a) return a end,flags={'no-writes'},description='text'}"'''
SHA = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"  # SHA-1 of `return 1`

SESSIONS = {
    "strings": f"""{STRING}; GET k; APPEND k a; STRLEN k; GETRANGE k 1 -1; SUBSTR k 0 1; SETRANGE k 9 b; GETSET k c;
        LCS k n IDX MINMATCHLEN 1 WITHMATCHLEN; LCS k k; GETDEL k; SETNX k v""",
    "many-keys": "MSET ... k v; MSETNX ... j v; MGET ... k; EXISTS ... k; TOUCH k; DEL ... k; UNLINK ... j",
    "counters": f"{STRING}; INCR n; DECR n; INCRBY n 9; DECRBY n 99; INCRBYFLOAT n 1e3; TENURE.COUNT ... c 1 9",
    "ttls": """... SETEX k 1 v; PSETEX j 9 v; SET i v PX 50 NX GET; SET i v KEEPTTL XX; GETEX k EXAT 9; TTL k; PTTL k;
        EXPIRETIME k; PEXPIRETIME k; + 99; GET j; SCAN 0; RANDOMKEY; + 9999 COLLECT""",
    "expire": f"""{HASH}; EXPIRE h 9 NX; PERSIST h; EXPIREAT h 9; PEXPIREAT h 5000 LT; PEXPIRE h 9; + 99; KEYS *;
        HSET h f v""",
    "keys": f"""{SET}; COPY s c DB 3 REPLACE; RENAME s r; RENAMENX r s; MOVE t 3; TYPE s; SWAPDB 0 3; DBSIZE;
        SCAN 0 MATCH *[a-c] COUNT 1 TYPE set; FLUSHDB; FLUSHALL ASYNC""",
    "objects": f"{LIST}; OBJECT ENCODING l; OBJECT REFCOUNT l; MEMORY USAGE l SAMPLES 0; TIME",
    "help": "OBJECT HELP; XGROUP HELP; XINFO HELP; SCRIPT HELP; FUNCTION HELP",
    "bits": f"""{STRING}; SETBIT k 99 1; GETBIT k 3; BITCOUNT k 0 -1 BIT; BITPOS k 1 0 -1 BYTE; BITOP XOR b n ... k;
        BITFIELD k OVERFLOW SAT SET u8 0 1 ... INCRBY i5 #3 9; BITFIELD_RO k GET i64 1""",
    "hash-reads": f"""{HASH}; HGET h f; HMGET h ... f; HGETALL h; HKEYS h; HVALS h; HLEN h; HEXISTS h f; HSTRLEN h f;
        HRANDFIELD h -2 WITHVALUES; HSCAN h 0 COUNT 2 NOVALUES""",
    "hash-writes": f"{HASH}; HMSET h a b; HSETNX h b c; HINCRBY h g 1; HINCRBYFLOAT h g 0.1; HDEL h ... f",
    "field-ttls": f"""{HASH}; HEXPIRE h 5 NX FIELDS 1 f; HEXPIREAT h 9 GT FIELDS 1 f; HPEXPIREAT h 7000 FIELDS 1 g;
        HTTL h FIELDS 1 f; HPTTL h FIELDS 1 f; HEXPIRETIME h FIELDS 1 f; HPEXPIRETIME h FIELDS 1 f; DUMP h;
        HPERSIST h FIELDS 1 g; HGETEX h PX 9 FIELDS 1 g; HGETDEL h FIELDS 1 f""",
    "expired-fields": f"""{HASH}; ... HPEXPIRE h 2000 FIELDS 1 f; HSETEX h FNX PX 9 FIELDS 1 a b; COPY h i; RENAME i j;
        + 5000; HGET h f; HLEN h; HSCAN h 0; HSET h f v; + 1 COLLECT""",
    "list-middle": f"""{LIST}; ... LINSERT l BEFORE a c; LSET l 1 e; LINDEX l -1; LLEN l; LRANGE l 0 -1;
        LPOS l a RANK -1 COUNT 0 MAXLEN 9; LREM l 0 b; LTRIM l 1 2""",
    "list-ends": f"""{LIST}; LPUSH l c e; LPUSHX l f; RPUSHX l g; LPOP l; RPOP l 1; LMOVE l m LEFT RIGHT; RPOPLPUSH l l;
        LMPOP 2 n l RIGHT COUNT 99""",
    "blocking": f"""{LIST}; BLMOVE l l LEFT RIGHT 0; BRPOPLPUSH l l 0; BLPOP l 0; BRPOP l 0.1; BLMPOP 0 1 l LEFT;
        {SORTED_SET}; BZPOPMIN z 0; BZPOPMAX z 0; BZMPOP 0 1 y MIN COUNT 2""",
    "sort": f"{LIST}; MSET ... a 1; SORT l BY * GET # GET *->f LIMIT 0 9 DESC STORE m; SORT_RO l ALPHA",
    "sets": f"""{SET}; SCARD s; SISMEMBER s a; SMISMEMBER s ... a; SMEMBERS s; SRANDMEMBER s 2; SSCAN s 0; SMOVE s t b;
        SREM s ... a; SPOP t 2""",
    "set-algebra": f"""{SET}; SDIFF s ... t; SINTER s t; SUNION s ... t; SINTERCARD 2 s t LIMIT 1; SDIFFSTORE u s t;
        SINTERSTORE u s t; SUNIONSTORE s s t""",
    "sorted-sets": f"""{SORTED_SET}; ZADD z GT CH inf d; ZINCRBY z 1e300 a; ZCARD z; ZSCORE z a; ZMSCORE z ... a;
        ZRANK z a WITHSCORE; ZREVRANK z a; ZRANDMEMBER z 2 WITHSCORES; ZSCAN z 0; ZREM z ... a; ZPOPMIN z; ZPOPMAX z 9;
        ZMPOP 1 y MAX""",
    "ranges": f"""{SORTED_SET}; ZRANGE z (0 +inf BYSCORE LIMIT 0 9 WITHSCORES; ZREVRANGE z 0 -1; ZCOUNT z 0 1;
        ZRANGEBYSCORE z 0 9; ZREVRANGEBYSCORE z 9 0; ZRANGEBYLEX y [a +; ZREVRANGEBYLEX y (c -; ZLEXCOUNT y - +""",
    "range-writes": f"""{SORTED_SET}; ZRANGESTORE u z 0 -1 REV; ZREMRANGEBYRANK u 1 -1; ZREMRANGEBYSCORE z 0 1;
        ZREMRANGEBYLEX y - (c""",
    "sorted-algebra": f"""{SORTED_SET}; ZDIFF 2 z y; ZINTER 2 z y WITHSCORES; ZUNION 2 z y; ZINTERCARD 2 z y;
        ZDIFFSTORE u 2 z y; ZINTERSTORE u 2 z y; ZUNIONSTORE z 2 z y WEIGHTS 2 3 AGGREGATE MAX""",
    "streams": f"""{STREAM}; XLEN x; XRANGE x - + COUNT 9; XREVRANGE x + (1-0; XREAD COUNT 2 STREAMS x 0; XDEL x 1-1;
        XADD x MAXLEN ~ 9 * f v; XTRIM x MINID 9999; XSETID x 9999-0 ENTRIESADDED 9999 MAXDELETEDID 1-1""",
    "claims": f"""{STREAM}; + 99; XCLAIM x g d 0 1-1 IDLE 5 RETRYCOUNT 2 FORCE JUSTID; XAUTOCLAIM x g e 0 0 COUNT 9;
        XPENDING x g; XPENDING x g IDLE 0 - + 9 e; XREADGROUP GROUP g e STREAMS x 0; XACK x g 1-1""",
    "groups": f"""{STREAM}; ... XGROUP CREATECONSUMER x g d; XINFO STREAM x FULL; XINFO STREAM x; XINFO GROUPS x;
        XINFO CONSUMERS x g; DUMP x; XGROUP SETID x g $ ENTRIESREAD 1; XGROUP DELCONSUMER x g c; XGROUP DESTROY x g""",
    "sketches": "PFADD p ... a; PFADD q b; PFMERGE r p q; PFCOUNT p q; SETRANGE r 8 1; PFCOUNT r",
    "places": f"""{POINTS}; GEODIST w a b km; GEOHASH w a; GEOPOS w a; GEORADIUS w 15 37 300 km STOREDIST d;
        GEORADIUS_RO w 15 37 9 mi; GEORADIUSBYMEMBER w a 9 m COUNT 1 ANY; GEORADIUSBYMEMBER_RO w a 9 ft WITHHASH;
        GEOSEARCH w FROMLONLAT 15 37 BYRADIUS 300 km ASC WITHCOORD; GEOSEARCHSTORE d w FROMMEMBER a BYBOX 9 9 km""",
    "events": f"TENURE.NOTICES KEA; {HASH}; RENAME h i; PEXPIRE i 1; PUBLISH c m; SPUBLISH c m; + 9 COLLECT",
    "eviction": """TENURE.CONFIG maxmemory-policy allkeys-lfu evictable-databases 0,3; TENURE.EVICTABLE 1;
        MSET ... k v; OBJECT FREQ k; TENURE.CONFIG maxmemory-policy allkeys-lru; OBJECT IDLETIME k;
        TENURE.CONFIG maxmemory 21kb; + 9 COLLECT; TENURE.EVICTABLE 3 NO""",
    "jumps": "SET k v; TENURE.JUMP 0; APPEND k w; TENURE.JUMP 8000000000000000; DEL k",
    "users": "TENURE.USER u on >secret ~k* &c* +@read -get +object|freq; TENURE.USERS.GONE ... u",
    "scripts": f"""SCRIPT LOAD "return 1"; SCRIPT EXISTS {SHA}; EVALSHA {SHA} 0; EVALSHA_RO {SHA} 0; SCRIPT FLUSH;
        EVAL "return redis.call(unpack(ARGV))" 0 RPUSH l ... a""",
    "script-replies": """EVAL_RO "redis.setresp(3) local a=ARGV[1] return {{ok=a},{err=a},{double=1.5},{big_number=a},
        {map={a=a}},{set={a=true}},{verbatim_string={format='txt',string=a}},redis.pcall('get',a)}" 0 a""",
    # LuaJIT makes a permanent allocation on its first error, so trigger one before leak counting starts.
    "script-errors": """EVAL "return {pcall(error,ARGV[1]),pcall(redis.call,ARGV[1])}" 0 a""",
    "script-json": r"""EVAL "return cjson.encode({ARGV,cjson.decode(ARGV[1])})" 0 '{"a":[1.5,"\u00e9\n",null]}' b""",
    "script-packing": """EVAL "return {cmsgpack.unpack(cmsgpack.pack(ARGV,1.5,-300)),cmsgpack.unpack(KEYS[1]),
        struct.unpack(KEYS[2],struct.pack(KEYS[2],1,2,ARGV[1]))}" 2 12345 >i3ds ... a""",
    "script-patterns": """EVAL "return {ARGV[1]:gsub(ARGV[2],ARGV[3]),ARGV[1]:find(ARGV[2])}" 0 a ([%a]+)() %1%2""",
    "functions": f"""{LIBRARY}; FCALL fn 1 k ... a; FCALL_RO fn 0; FUNCTION LIST WITHCODE; FUNCTION STATS;
        FUNCTION DUMP; FUNCTION DELETE lib; FUNCTION FLUSH""",
}

DATE = struct.pack("<q", 5000)
LISTPACK = b"\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff"
FOREIGN_VALUES = {  # encodings that only other servers write, with their versions
    "compressed": (b"\0\xc3\x05\x0a\0a\xe0\0\0", 11),
    "integers": (b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0", 11),
    "small-hash": (b"\x10" + LISTPACK, 11),
    "small-sorted-set": (b"\x11" + LISTPACK, 11),
    "small-list": (b"\x12\x01\x02" + LISTPACK, 11),
    "small-set": (b"\x14" + LISTPACK, 11),
    "expiring-hash": (b"\x18" + DATE + b"\x02\x01\x01a\x011\x00\x01b\x012", 12),
    "small-expiring-hash": (b"\x19" + DATE + b"\x16\x16\0\0\0\x03\0\x81a\x02\x01\x01\xf4" + DATE + b"\x09\xff", 12),
    "valkey-hash": (b"\x16\x01\x01a\x011" + DATE, 80),
}


def array(*arguments: bytes) -> bytes:
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%s\r\n" % (len(a), a) for a in arguments)


def inline(session: str) -> list[bytes]:
    return [" ".join(request.split()).encode() + b"\n" for request in session.split(";")]


def payload_in(reply: bytes) -> bytes:
    return reply.partition(b"\r\n")[2][:-10] + b"CHECKSUM"


def restores() -> dict[str, list[bytes]]:
    payloads = {name: value + struct.pack("<H8s", of, b"CHECKSUM") for name, (value, of) in FOREIGN_VALUES.items()}
    store = RedisDriver()
    for name, session in {"hash": HASH, "list": LIST, "set": SET, "sorted-set": SORTED_SET, "stream": STREAM}.items():
        for request in inline(session.replace("...", "")):
            store.call(*request.split(), now_ms=1000)
        payloads[name] = payload_in(store.call(b"DUMP", session.split()[1].encode(), now_ms=1000))
    found = {
        f"restore-{name}": [array(b"RESTORE", b"x", b"0", payload, b"REPLACE"), b"DUMP x\n"]
        for name, payload in payloads.items()
    }
    found["restore-stream"] += inline("XINFO STREAM x FULL; XAUTOCLAIM x g d 0 0; XADD x MAXLEN 1 * f v")
    store.call(b"FUNCTION", b"LOAD", b"#!lua name=lib\nredis.register_function('fn',function() end)")
    found["restore-functions"] = [array(b"FUNCTION", b"RESTORE", payload_in(store.call(b"FUNCTION", b"DUMP")))]
    return found


def own_clients() -> dict[str, list[bytes]]:
    write = transaction.encode(0, 0, {b"k": False}, [(b"a", b"c", 0)], {b"k": (b"v", 100), b"j": None})
    read_set = transaction.encode(0, 0, {}, [], {})
    pinned_reads = transaction.encode(0, 3, {}, [], {})
    numbered = array(b"TENURE.CALL", deduplication.encode(7, 1, 1, codec.encode([b"INCR", b"n"])))
    take, renew, release = (locks.encode(kind, b"name", 5, 100, 0, b"note") for kind in (1, 2, 3))
    announce, extend, withdraw = (locks.encode(kind, b"\0key:k", 5, 100, 0, b"note", b"v") for kind in (1, 2, 3))
    fenced = transaction.encode(0, 0, {}, [], {b"k": (b"w", -1), b"j": (None, 100)}, [(b"\0key:k", 1, 5)])
    first, second = (b"\0semaphore:s\0001:%d" % holder for holder in (5, 6))
    permits = [locks.encode(1, name, holder, 100, 0, b"note\n", b"\1") for name, holder in ((first, 5), (second, 6))]
    renew_many = locks.encode(locks.RENEW_MANY, b"", 0, 200, 0, b"", pack(b"\0key:k", 5, first, 5, second, 6))
    cover = TurnRanges(0, (b"j", b"k", b"m")).encode()
    turn = locks.encode(locks.ACQUIRE, turn_name(b"k"), 5, 100, 0, cover)
    in_turn = transaction.encode(0, 0, {}, [], {b"j": (b"w", 0)}, [(turn_name(b"k"), 1, 5)])
    one, two = bytes(16), b"2" * 16
    part = transaction.encode(0, 0, {b"k": False}, [], {b"k": (b"v", 100), b"j": None})
    prepare = array(b"TENURE.CALL", two_phase_commit.encode(two_phase_commit.PREPARE, one, 1, 0, 1000, tail=part))
    steps = {
        "finish": [two_phase_commit.LIST_REQUEST, two_phase_commit.encode(two_phase_commit.FINISH, one, 1)],
        "abort": [
            two_phase_commit.encode(two_phase_commit.RESOLVE, one, 0),
            two_phase_commit.encode(two_phase_commit.FINISH, one, 0),
            two_phase_commit.PROBE_REQUEST,
        ],
        "decide": [
            two_phase_commit.encode(two_phase_commit.CHECK, one, tail=fenced),
            two_phase_commit.encode_decide(one, 0, [1], b""),
        ],
        "forget": [
            two_phase_commit.encode_decide(two, 0, [1, 2], in_turn.replace(b"j", b"i")),
            two_phase_commit.encode_forget([one, two]),
        ],
    }
    return {
        **{
            f"claims-{name}": [prepare, *(array(b"TENURE.CALL", step) for step in requests), *inline("+ 999 MGET j k")]
            for name, requests in steps.items()
        },
        "claims-waiting": [prepare, *inline("+ 999 COLLECT; KEYS *; SET k w; FLUSHALL"), prepare],
        "turns": [array(b"TENURE.TAKE", turn), *inline("SET k v"), array(b"TENURE.CALL", in_turn)],
        "permits": [
            *(array(b"TENURE.TAKE", request) for request in permits),
            *(array(b"TENURE.CALL", request) for request in (announce, renew_many, locks.encode(3, first, 5))),
            *inline("+ 999 TENURE.LOCKS"),
            array(b"TENURE.TAKE", permits[1]),
        ],
        "ephemeral": [
            *(array(b"TENURE.CALL", request) for request in (announce, fenced)),
            *inline("+ 1 GET k"),
            *(array(b"TENURE.CALL", request) for request in (extend, extend, withdraw)),
        ],
        "lasting": inline("SET a 1; SET b 2 EX 9; RPUSH l e; TENURE.LASTING a b l absent"),
        "look": [
            array(b"TENURE.CALL", write),
            *inline("DEL a; RPUSH l e"),
            array(b"TENURE.LOOK", read_set, b"a", b"l"),
        ],
        **{
            f"pins-{location}": [
                *inline("MSET a 1 b 2; SET c 3 PX 5; + 9 TIME"),
                array(b"TENURE.READ", read_set + pins.REQUEST.pack(0, 1, 3, 2, location), b"a", b"", b"t", b"1"),
                *inline("DEL a"),
                array(b"TENURE.LOOK", pinned_reads + pins.REQUEST.pack(1, 1, 1, 1, location), b"a"),
            ]
            for location in (pins.PIN_ON_MEMBER, pins.PIN_ON_LEADER)
        },
        "transaction": [array(b"TENURE.CALL", write), array(b"TENURE.READ", read_set, b"a", b"", b"+", b"9")],
        "repetition": [numbered, numbered, *inline("+ 1 COLLECT; + 999999 COLLECT")],
        "locks": [
            array(b"TENURE.TAKE", take),
            *inline("TENURE.LOCKS; TENURE.HOLDERS a z"),
            array(b"TENURE.CALL", renew),
            array(b"TENURE.CALL", release),
        ],
    }


def sessions() -> dict[str, list[bytes]]:
    return {name: inline(session) for name, session in SESSIONS.items()} | restores() | own_clients()


def seeds() -> dict[str, bytes]:
    return {name: HEADER + b"".join(requests) for name, requests in sessions().items()}
