"""Request templates, at least one for each supported command.

    WORD        a literal                   word        the result of that method in `scene.py`
    [a b]       optional                    (a|b c)     one of these
    {a b}       repeated                    #{a b}      repeated, preceded by the count
    a; b        two requests                `a b`       one argument, with $word substituted

The reply must equal redis-server's, unless the request begins with a marker:

    ~   ignore the order of elements
    %   ignore the order of pairs
    ?   compare only errors, because the reply is random or depends on the clock or server
    !   skip redis-server, which lacks the command or behaves differently
"""

EXPIRY = "EX ttl|PX ttl|EXAT date|PXAT date_ms"
SIDE = "(LEFT|RIGHT)"
AROUND = "(100|20000) KM"
LIMIT = "[LIMIT number number]"
TRIM = "(MAXLEN number|MINID id)"


def each(names: str, arguments: str = "") -> list[str]:
    return [f"{name.strip()} {arguments}".strip() for name in names.split(",")]


STRINGS = [
    *each("GET, GETDEL, STRLEN", "string"),
    *each("APPEND, GETSET, SETNX", "string value"),
    *each("SETEX, PSETEX", "any ttl value"),
    *each("MSET, MSETNX", "{(key|string) value}"),
    *each("INCR, DECR", "counter"),
    *each("INCRBY, DECRBY, INCRBYFLOAT", "counter index"),
    *each("GETRANGE, SUBSTR", "string (0|offset) (offset|-1)"),
    f"SET (string|any) value [NX|XX] [GET] [KEEPTTL|{EXPIRY}]",
    f"GETEX string [PERSIST|{EXPIRY}]",
    "MGET {string}",
    "SETRANGE string offset value",
    "LCS short_string short_string [LEN|IDX [WITHMATCHLEN]]",
    "BITCOUNT string [offset (offset|-1) [BIT]]",
    "BITPOS string (0|1) [offset [offset [BIT]]]",
    "GETBIT string bit",
    "SETBIT string bit (0|1)",
    "BITOP ((AND|OR|XOR) key {string}|NOT key string)",
    "BITFIELD string {(GET `u8` bit|SET `i64` bit index|INCRBY `u13` bit index)}",
    "BITFIELD_RO string {GET `i33` bit}",
    "PFADD sketch {value}",
    "PFCOUNT {sketch}",
    "PFMERGE sketch {sketch}",
]
KEYS = [
    *each("DEL, UNLINK, EXISTS, TOUCH", "{any}"),
    *each("TYPE, PERSIST, ?TTL, ?PTTL, ?EXPIRETIME, ?PEXPIRETIME, ?DUMP, ?MEMORY USAGE", "any"),
    *each("?OBJECT ENCODING, ?OBJECT REFCOUNT, !OBJECT FREQ, !OBJECT IDLETIME", "any"),
    *each("EXPIRE, PEXPIRE", "any (ttl|0) [NX|XX]"),
    *each("RENAME, RENAMENX", "any (key|any)"),
    "EXPIREAT any (date|1)",
    "PEXPIREAT any (date_ms|1)",
    "COPY any (key|any) [REPLACE]",
    "MOVE any 1; SWAPDB 0 1",
    "RESTORE (key|any) (0|ttl) dump [REPLACE]",
    "EXISTS {any}; ~KEYS pattern; ~SCAN 0 MATCH pattern COUNT 1000000; ?RANDOMKEY; DBSIZE",
    *each("SORT, SORT_RO", f"numbers {LIMIT} [GET `#`] [GET `$name*->$name`] [DESC]"),
    "SORT list BY NOSORT STORE key",
    "SORT numbers BY `$name*` STORE key",
    "EXISTS any; FLUSHDB [ASYNC]",
]
FLUSH = "EXISTS any; FLUSHALL"
HASHES = [
    *each("HSET, HMSET", "hash {member value}"),
    *each("HDEL, HMGET", "hash {member}"),
    *each("HGET, HEXISTS, HSTRLEN", "hash member"),
    *each("%HGETALL, ~HKEYS, ~HVALS, HLEN", "hash"),
    *each("HINCRBY, HINCRBYFLOAT", "hash (member|value) index"),
    "HSETNX hash member value",
    "?HRANDFIELD hash [index [WITHVALUES]]",
    "%HSCAN hash 0 [MATCH pattern] COUNT 1000000",
]
FIELD_TTLS = [
    *each("HEXPIRE, HPEXPIRE", "hash (ttl|0) [NX|XX] FIELDS #{member}"),
    *each("?HTTL, ?HPTTL, HEXPIRETIME, HPEXPIRETIME, HPERSIST, HGETDEL", "hash FIELDS #{member}"),
    "HEXPIREAT hash (date|1) [NX|XX|GT|LT] FIELDS #{member}",
    "HPEXPIREAT hash (date_ms|1) [NX|XX|GT|LT] FIELDS #{member}",
    f"HGETEX hash [PERSIST|{EXPIRY}] FIELDS #{{member}}",
    f"HSETEX hash [FNX|FXX] [KEEPTTL|{EXPIRY}] FIELDS #{{member value}}",
]
LISTS = [
    *each("LPUSH, RPUSH, LPUSHX, RPUSHX", "list {value}"),
    *each("LPOP, RPOP", "list [number]"),
    *each("LRANGE, LTRIM", "list index index"),
    *each("BLPOP, BRPOP", "{list} 0.001"),
    "LLEN list",
    "LINDEX list index",
    "LSET list index value",
    "LINSERT list (BEFORE|AFTER) member value",
    "LREM list index member",
    "LPOS list member [RANK -1] [COUNT number] [MAXLEN number]",
    "RPOPLPUSH list (list|same)",
    "BRPOPLPUSH list (list|same) 0.001",
    f"LMOVE list (list|same) {SIDE} {SIDE}",
    f"BLMOVE list (list|same) {SIDE} {SIDE} 0.001",
    *each("LMPOP, BLMPOP 0.001", f"#{{list}} {SIDE} [COUNT number]"),
]
SETS = [
    *each("SADD, SREM, SMISMEMBER", "set {member}"),
    *each("SCARD, ~SMEMBERS", "set"),
    *each("~SDIFF, ~SINTER, ~SUNION", "(set set|{set})"),
    *each("SDIFFSTORE, SINTERSTORE, SUNIONSTORE", "(key set|set same) (set|{set})"),
    "SINTERCARD (2 set set|#{set}) [LIMIT number]",
    "SISMEMBER set member",
    "SMOVE set set member",
    "SPOP set [number]",
    "?SRANDMEMBER set [index]",
    "~SSCAN set 0 [MATCH pattern] COUNT 1000000",
]
SORTED_SETS = [
    "ZADD zset [NX|XX|GT|LT] [CH] {index member}",
    "ZINCRBY zset index member",
    "ZCARD zset",
    *each("ZREM, ZMSCORE", "zset {member}"),
    *each("ZSCORE, ZRANK, ZREVRANK", "zset member"),
    *each("ZCOUNT, ZREMRANGEBYSCORE, ZREMRANGEBYRANK", "zset index index"),
    *each("ZRANGE, ZREVRANGE", "zset index index [WITHSCORES]"),
    *each("ZRANGEBYSCORE, ZREVRANGEBYSCORE", f"zset index index [WITHSCORES] {LIMIT}"),
    *each("ZLEXCOUNT, ZREMRANGEBYLEX, ZRANGEBYLEX", "lexical (-|`[$member`) (+|`($member`)"),
    f"ZREVRANGEBYLEX lexical (+|`[$member`) (-|`($member`) {LIMIT}",
    "ZRANGESTORE (key zset|zset same) index index [BYSCORE] [REV]",
    *each("ZPOPMIN, ZPOPMAX", "zset [number]"),
    *each("BZPOPMIN, BZPOPMAX", "{zset} 0.001"),
    *each("ZMPOP, BZMPOP 0.001", "#{zset} (MIN|MAX) [COUNT number]"),
    *each("ZDIFF, ZINTER, ZUNION", "(2 zset set|#{zset}) [WITHSCORES]"),
    *each("ZDIFFSTORE key, ZINTERSTORE key, ZUNIONSTORE key, ZINTERCARD", "(2 zset set|#{zset})"),
    "?ZRANDMEMBER zset [index [WITHSCORES]]",
    "%ZSCAN zset 0 [MATCH pattern] COUNT 1000000",
    "GEOADD geo {degrees degrees member}",
    "GEODIST geo member member KM",
    *each("GEOHASH, GEOPOS", "geo {member}"),
    f"~GEORADIUS geo degrees degrees {AROUND} [WITHHASH|STORE key]",
    f"~GEORADIUS_RO geo degrees degrees {AROUND} [WITHCOORD]",
    *each("~GEORADIUSBYMEMBER, ~GEORADIUSBYMEMBER_RO", f"geo member {AROUND}"),
    *each("~GEOSEARCH, GEOSEARCHSTORE key", f"geo (FROMMEMBER member|FROMLONLAT degrees degrees) BYRADIUS {AROUND}"),
]
STREAMS = [
    f"XADD stream [{TRIM}] 9999999-* {{member value}}",
    f"XTRIM stream {TRIM}",
    "XDEL stream {id}",
    *each("XLEN, XINFO GROUPS", "stream"),
    "?XINFO STREAM stream [FULL COUNT number]",
    "XRANGE stream (-|id) (+|id) [COUNT number]",
    "XREVRANGE stream (+|id) (-|id) [COUNT number]",
    "XREAD [COUNT number] [BLOCK 1] STREAMS stream stream id id",
    "XREADGROUP GROUP group consumer [COUNT number] [NOACK] STREAMS stream (>|id)",
    "XACK stream group {id}",
    "XCLAIM stream group value 0 {id} [FORCE] [JUSTID]",
    "XAUTOCLAIM stream group value 0 id [COUNT positive] [JUSTID]",
    "XPENDING stream group; ?XPENDING same group - + number [consumer]",
    "XSETID stream 9999999-1",
    "XGROUP CREATE stream value id [MKSTREAM]",
    "XGROUP SETID stream group id",
    *each("XGROUP CREATECONSUMER, XGROUP DELCONSUMER", "stream group (consumer|value)"),
    *each("XGROUP DESTROY, ?XINFO CONSUMERS", "stream group"),
]
SCRIPTS = [
    *each("EVAL, EVAL_RO", "`return {KEYS, ARGV, '$name'}` #{key} {value}"),
    *each("EVALSHA, EVALSHA_RO", "sha #{key} {value}"),
    "EVAL `for _, one in ipairs(ARGV) do redis.call('HDEL', KEYS[1], one) end` 1 hash {member}",
    "EVAL `return redis.call('LRANGE', KEYS[1], 0, -1)` 1 list",
    "EVAL `return {cjson.decode(cjson.encode(ARGV)), cmsgpack.unpack(cmsgpack.pack(ARGV))}` 0 {value}",
    "EVAL `return {struct.pack('I4c0', #ARGV[1], ARGV[1]), redis.sha1hex(ARGV[1]), ARGV[1]:gsub('a', '%0%0')}` 0 value",
    "EVAL (`return {ok=ARGV[1]}`|`return {err='ERR ' .. ARGV[1]}`) 0 name",
    "?EVAL (`error(ARGV[1])`|`return redis.call(ARGV[1] .. '_')`|`return _$name`) 0 name",
    "SCRIPT LOAD `return '$name'`; SCRIPT EXISTS sha {value}; SCRIPT FLUSH",
    *each("FCALL, FCALL_RO", "function #{key} {value}"),
    "FUNCTION LOAD library; FUNCTION LIST [WITHCODE]; ?FUNCTION DUMP; FUNCTION STATS; FUNCTION DELETE (label|name)",
    "FUNCTION RESTORE libraries (REPLACE|FLUSH); FUNCTION LIST WITHCODE; FUNCTION FLUSH",
    *each("SCRIPT KILL, FUNCTION KILL"),
]
DATA = [*STRINGS, *KEYS, *HASHES, *FIELD_TTLS, *LISTS, *SETS, *SORTED_SETS, *STREAMS, *SCRIPTS]

# Each of these runs on a new connection.
CONNECTIONS = [
    *each("PING, ECHO", "value"),
    *each("?PUBLISH, ?SPUBLISH", "key value"),
    "WATCH {any}; MULTI; SREM set {member}; HDEL hash {member}; ECHO value; (EXEC|DISCARD)",
    "MULTI; MSET {key value}; EXEC",
    "UNWATCH; DISCARD; SELECT 1; RESET; QUIT",
    "SUBSCRIBE {member}; UNSUBSCRIBE member {member}",
    "SSUBSCRIBE {member}; SUNSUBSCRIBE member {member}",
    "PSUBSCRIBE {pattern}; PUNSUBSCRIBE pattern",
    "?PUBSUB (CHANNELS pattern|NUMSUB {key}|SHARDNUMSUB {key})",
    "AUTH [name] value",
    "?HELLO (2|3) [SETNAME client_name]; !HELLO 2 SETNAME name; !CLIENT SETNAME name",
    "CLIENT SETNAME client_name; CLIENT GETNAME; !CLIENT SETINFO LIB-NAME name; ?CLIENT INFO; ?CLIENT LIST",
    "!CLIENT TRACKING ON [BCAST {PREFIX member}]; MGET {string}; !CLIENT TRACKINGINFO",
    "COMMAND (GETKEYS MSET {key value}|INFO `_$name`|DOCS `_$name`); !COMMAND LIST FILTERBY PATTERN pattern",
    "?CONFIG GET {pattern}; !CONFIG SET (name|MAXMEMORY-POLICY) value",
    (
        "!ACL SETUSER label {(`>$name`|`~$name`|`&$name`)}; !ACL GETUSER label; !ACL LIST; !ACL USERS; "
        "!ACL DRYRUN label GET key; !ACL DELUSER label {name}"
    ),
    "?ACL CAT [name]; ?ACL GENPASS offset; ACL WHOAMI",
    "?INFO {name}; ?SLOWLOG GET number; ?TIME; ?LASTSAVE; ?ROLE; ?WAIT 0 1; !WAITAOF 0 0 1; MONITOR",
    "?FUNCTION HELP; ?OBJECT HELP; ?SCRIPT HELP; ?XGROUP HELP; ?XINFO HELP",
    "`_$name` {value}; OBJECT name",
    "!SENTINEL (GET-MASTER-ADDR-BY-NAME|MASTER|REPLICAS|SENTINELS) value",
    "!MIGRATE 127.0.0.1 port any 0 1; !REPLICAOF NO ONE; !SLAVEOF NO ONE; !PSYNC value offset",
    "; ".join(each("!ACL LOAD, !ACL SAVE, !ASKING, !READONLY, !READWRITE, !SYNC, !SAVE, !BGSAVE, !BGREWRITEAOF")),
    "; ".join(each("!MEMORY DOCTOR, !MEMORY MALLOC-STATS, !MEMORY PURGE, !MEMORY STATS, !MODULE LIST")),
    "; ".join(each("!ACL LOG, !CLUSTER, !DEBUG, !FAILOVER, !LOLWUT, !REPLCONF, !SHUTDOWN", "value")),
    "; ".join(each("!MODULE LOAD, !MODULE LOADEX, !MODULE UNLOAD, !LATENCY GRAPH, !LATENCY HISTORY", "value")),
    "!LATENCY DOCTOR; !LATENCY LATEST; !LATENCY HISTOGRAM {name}; !LATENCY RESET {name}",
    # `calls.py` covers these commands with well-formed payloads.
    "; ".join(each("!TENURE.CALL, !TENURE.TAKE, !TENURE.EVICTABLE, !TENURE.NOTICES, !TENURE.CONFIG name", "`_$value`")),
    "!TENURE.READ value key key + number; !TENURE.CHANGES number 0 key key; !TENURE.HOLDERS key key; !TENURE.LOCKS",
    "!TENURE.JUMP number; !TENURE.LOOK value {key}; !TENURE.LASTING {key}",
    "!TENURE.USER label {`~$name`}; !TENURE.USERS.GONE label {name}",
    "!SELECT 1; !TENURE.COUNT {key index ttl}",
    "!HELLO 3; !TENURE.CANCEL 1; !TENURE.POLL 1 0 0 1 (key|{key})",
    "!HELLO 3; !TENURE.QUEUE 1 `_$value`",
]
ALL = [*DATA, *CONNECTIONS]
