"""An example of every Redis command that writes.

In a template, `$s`, `$l`, `$h`, `$t`, `$z`, `$x`, `$p` and `$g` stand for a key that usually holds a string, list,
hash, set, sorted set, stream, HyperLogLog or geographical index. `$k` is any key, `$v` a new value, `$n` a small
number, `$at` a future Unix time in seconds, and `$dump` the result of DUMP.
"""

# Their effects do not contain the resulting value.
PARTIAL = """
APPEND $s $v; SETRANGE $s $n $v; SETBIT $s $n 1; BITFIELD $s INCRBY u8 $n 3 SET u4 90 $n; PFADD $p $v $v
PFMERGE $p $p $p; RENAME $k $k; RENAME $l $s; RENAME $s $h; RENAMENX $k $k; COPY $k $k; COPY $k $k REPLACE
COPY $z $s REPLACE; COPY $k $k DB 0 REPLACE; COPY $k $k DB 1 REPLACE; MOVE $k 0; MOVE $k 1; EXPIRE $k 1000
EXPIRE $k -1; PEXPIRE $k 2000000; EXPIREAT $k $at; PEXPIREAT $k 1; PERSIST $k; GETEX $s EX 3000
"""
OTHERS = """
SET $s $v; SET $k $v KEEPTTL; SET $s $n; SETEX $s 1000 $v; PSETEX $s 2000000 $v; SETNX $s $v; GETSET $s $v; GETDEL $s
MSET $s $v $k $v; MSETNX $s $v $s $v; INCR $s; DECR $s; INCRBY $s $n; DECRBY $s $n; INCRBYFLOAT $s 0.5
BITOP XOR $k $s $s; DEL $k $k; UNLINK $k; RESTORE $k 0 $dump REPLACE; RESTORE $k 2000000 $dump REPLACE
SORT $l ALPHA STORE $k; LPUSH $l $v; RPUSH $l $v $v; LPUSHX $l $v; RPUSHX $l $v; LPOP $l; RPOP $l
LINSERT $l BEFORE a $v; LSET $l 0 a; LREM $l 0 a; LTRIM $l 1 2; LMOVE $l $k LEFT RIGHT; RPOPLPUSH $l $k
LMPOP 1 $l LEFT; BLPOP $l 0.001; BRPOP $l 0.001; BLMOVE $l $k LEFT LEFT 0.001; BRPOPLPUSH $l $k 0.001
BLMPOP 0.001 1 $l RIGHT; HSET $h $n $v; HMSET $h $n $v; HSETNX $h $n $v; HDEL $h $n; HINCRBY $h n 1
HINCRBYFLOAT $h n 1; HGETDEL $h FIELDS 1 $n; HEXPIRE $h 1000 FIELDS 1 $n; HPEXPIRE $h 0 FIELDS 1 $n
HEXPIREAT $h $at FIELDS 1 $n; HPEXPIREAT $h 1 FIELDS 1 $n; HPERSIST $h FIELDS 1 $n; HGETEX $h EX 1000 FIELDS 1 $n
HSETEX $h EX 1000 FIELDS 1 $n $v; SADD $t $n $n; SREM $t $n; SPOP $t; SMOVE $t $k $n; SUNIONSTORE $k $t $t
SINTERSTORE $k $t $t; SDIFFSTORE $k $t $t; ZADD $z $n $v; ZINCRBY $z 1 a; ZREM $z a; ZPOPMIN $z; ZPOPMAX $z
ZMPOP 1 $z MIN; BZPOPMIN $z 0.001; BZPOPMAX $z 0.001; BZMPOP 0.001 1 $z MAX; ZREMRANGEBYLEX $z - +
ZREMRANGEBYRANK $z 0 0; ZREMRANGEBYSCORE $z 0 $n; ZRANGESTORE $k $z 0 -1; ZUNIONSTORE $k 2 $z $t; ZINTERSTORE $k 1 $z
ZDIFFSTORE $k 2 $z $z; GEOADD $g 10 50 $v; GEORADIUS $g 10 50 1 km STORE $k; GEORADIUSBYMEMBER $g a 1 km STORE $k
GEOSEARCHSTORE $k $g FROMLONLAT 10 50 BYRADIUS 1 km; XADD $x * f $v; XGROUP CREATE $x group 0 MKSTREAM
XREADGROUP GROUP group me STREAMS $x >; XACK $x group 1-1; XDEL $x 1-1; XCLAIM $x group you 0 1-1
XAUTOCLAIM $x group you 0 0; XSETID $x 99999999999999-0; XTRIM $x MAXLEN 0; PUBLISH news $v; SPUBLISH news $v
"""
# A watch cannot continue past these.
FLUSHES = "FLUSHDB; FLUSHALL; SWAPDB 0 1"


def templates(text):
    return [command.split() for command in text.replace("\n", ";").split(";") if command.strip()]
