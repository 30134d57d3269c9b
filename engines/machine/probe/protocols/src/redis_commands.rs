//! The vocabulary of Redis. Shapes and statuses are built from these lists alone, so they cannot contain data.

use std::sync::LazyLock;

use crate::{framing::find_word, resp::Value};

const COMMANDS: &str = "\
    APPEND ASKING AUTH BF.ADD BF.EXISTS BGREWRITEAOF BGSAVE BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS BLMOVE BLMPOP \
    BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN COPY DBSIZE DECR DECRBY DEL DISCARD DUMP ECHO EVAL EVALSHA \
    EVALSHA_RO EVAL_RO EXEC EXISTS EXPIRE EXPIREAT EXPIRETIME FAILOVER FCALL FCALL_RO FLUSHALL FLUSHDB FT.AGGREGATE \
    FT.SEARCH GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH \
    GEOSEARCHSTORE GET GETBIT GETDEL GETEX GETRANGE GETSET HDEL HELLO HEXISTS HEXPIRE HEXPIREAT HGET HGETALL HGETDEL \
    HGETEX HINCRBY HINCRBYFLOAT HKEYS HLEN HMGET HMSET HPERSIST HPEXPIRE HPTTL HRANDFIELD HSCAN HSET HSETEX HSETNX \
    HSTRLEN HTTL HVALS INCR INCRBY INCRBYFLOAT INFO JSON.DEL JSON.GET JSON.MGET JSON.SET KEYS LASTSAVE LCS LINDEX \
    LINSERT LLEN LMOVE LMPOP LOLWUT LPOP LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM MGET MIGRATE MONITOR MOVE MSET \
    MSETNX MULTI PERSIST PEXPIRE PEXPIREAT PEXPIRETIME PFADD PFCOUNT PFDEBUG PFMERGE PFSELFTEST PING PSETEX \
    PSUBSCRIBE PSYNC PTTL PUBLISH PUNSUBSCRIBE QUIT RANDOMKEY READONLY READWRITE RENAME RENAMENX REPLCONF REPLICAOF \
    RESET RESTORE RESTORE-ASKING ROLE RPOP RPOPLPUSH RPUSH RPUSHX SADD SAVE SCAN SCARD SDIFF SDIFFSTORE SELECT SET \
    SETBIT SETEX SETNX SETRANGE SHUTDOWN SINTER SINTERCARD SINTERSTORE SISMEMBER SLAVEOF SMEMBERS SMISMEMBER SMOVE \
    SORT SORT_RO SPOP SPUBLISH SRANDMEMBER SREM SSCAN SSUBSCRIBE STRLEN SUBSCRIBE SUBSTR SUNION SUNIONSTORE \
    SUNSUBSCRIBE SWAPDB SYNC TIME TOUCH TS.ADD TS.MRANGE TS.RANGE TTL TYPE UNLINK UNSUBSCRIBE UNWATCH VADD VSIM WAIT \
    WAITAOF WATCH XACK XADD XAUTOCLAIM XCLAIM XDEL XLEN XPENDING XRANGE XREAD XREADGROUP XREVRANGE XSETID XTRIM ZADD \
    ZCARD ZCOUNT ZDIFF ZDIFFSTORE ZINCRBY ZINTER ZINTERCARD ZINTERSTORE ZLEXCOUNT ZMPOP ZMSCORE ZPOPMAX ZPOPMIN \
    ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK \
    ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION ZUNIONSTORE";
/// Commands whose first argument is a subcommand.
const CONTAINERS: &str = "\
    ACL CLIENT CLUSTER COMMAND CONFIG DEBUG FUNCTION LATENCY MEMORY MODULE OBJECT PUBSUB SCRIPT SENTINEL SLOWLOG \
    XGROUP XINFO";
const SUBCOMMANDS: &str = "\
    ADDSLOTS ADDSLOTSRANGE BUMPEPOCH CACHING CAT CHANNELS CONSUMERS COUNT COUNT-FAILURE-REPORTS COUNTKEYSINSLOT \
    CREATE CREATECONSUMER DEBUG DELCONSUMER DELETE DELSLOTS DELSLOTSRANGE DELUSER DESTROY DOCS DOCTOR DRYRUN DUMP \
    ENCODING EXISTS FAILOVER FLUSH FLUSHSLOTS FORGET FREQ GENPASS GET GET-MASTER-ADDR-BY-NAME GETKEYS \
    GETKEYSANDFLAGS GETKEYSINSLOT GETNAME GETREDIR GETUSER GRAPH GROUPS HELP HISTOGRAM HISTORY ID IDLETIME INFO \
    KEYSLOT KILL LATEST LEN LINKS LIST LOAD LOADEX LOG MAINT_NOTIFICATIONS MALLOC-STATS MASTER MASTERS MEET MYID \
    NO-EVICT NO-TOUCH NODES NUMPAT NUMSUB PAUSE PURGE REFCOUNT REPLICAS REPLICATE REPLY RESET RESETSTAT RESTORE \
    REWRITE SAVE SAVECONFIG SENTINELS SET SET-CONFIG-EPOCH SETID SETINFO SETNAME SETSLOT SETUSER SHARDCHANNELS \
    SHARDNUMSUB SHARDS SLAVES SLEEP SLOTS STATS STREAM TRACKING TRACKINGINFO UNBLOCK UNLOAD UNPAUSE USAGE USERS \
    WHOAMI";
const ERROR_CODES: &str = "ASK BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED EXECABORT IOERR LOADING MASTERDOWN \
    MISCONF MOVED NOAUTH NOGROUP NOMASTERLINK NOPERM NOPROTO NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY REDIRECT TRYAGAIN \
    UNBLOCKED UNKILLABLE WRONGPASS WRONGTYPE";
/// Fixed starts of messages that have only the generic code.
const GENERIC_ERRORS: [&str; 5] = [
    "ERR max number of clients",
    "ERR unknown command",
    "ERR wrong number of arguments",
    "ERR syntax error",
    "ERR value is not an integer",
];

static SORTED_COMMANDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let mut names: Vec<_> = COMMANDS.split(' ').chain(CONTAINERS.split(' ')).collect();
    names.sort_unstable();
    names
});

pub(crate) fn command_name(word: &[u8]) -> Option<&'static str> {
    let word = word.to_ascii_uppercase();
    let index = SORTED_COMMANDS
        .binary_search_by(|name| name.as_bytes().cmp(&word))
        .ok()?;
    Some(SORTED_COMMANDS[index])
}

/// Returns the command with its subcommand. An unknown name may be a pasted secret, so it is not shown.
pub(crate) fn shape(name: &str, request: &Value) -> String {
    match find_word(CONTAINERS, name.as_bytes()).and_then(|_| find_word(SUBCOMMANDS, request.word(1))) {
        Some(subcommand) => format!("{name} {subcommand}"),
        None if name.is_empty() => "(other command)".to_owned(),
        None => name.to_owned(),
    }
}

pub(crate) fn error_code(message: &[u8]) -> &'static str {
    let code = message.split(|byte| *byte == b' ').next().unwrap_or_default();
    let generic = || {
        GENERIC_ERRORS
            .into_iter()
            .find(|start| message.starts_with(start.as_bytes()))
    };
    find_word(ERROR_CODES, code).or_else(generic).unwrap_or("ERR")
}

/// Returns whether an error is a redirection, or the rejection of an optional feature that clients try on connecting.
pub(crate) fn is_routine_error(shape: &str, code: &str) -> bool {
    match code {
        "MOVED" | "ASK" | "REDIRECT" => true,
        "ERR" | "ERR unknown command" | "NOPERM" => matches!(shape, "CLIENT SETINFO" | "CLIENT MAINT_NOTIFICATIONS"),
        _ => false,
    }
}

pub(crate) fn is_blocking(name: &str, request: &Value) -> bool {
    match name {
        "BLPOP" | "BRPOP" | "BLMOVE" | "BLMPOP" | "BRPOPLPUSH" | "BZPOPMIN" | "BZPOPMAX" | "BZMPOP" | "WAIT"
        | "WAITAOF" | "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE" | "MONITOR" | "SYNC" | "PSYNC" | "SHUTDOWN" => true,
        "XREAD" | "XREADGROUP" => {
            request.words.iter().find_map(|word| find_word("BLOCK STREAMS", word)) == Some("BLOCK")
        }
        _ => false,
    }
}

/// Returns false if a common command never has a successful reply of this type, which reveals a shifted pairing.
pub(crate) fn is_possible_reply(name: &str, kind: u8) -> bool {
    let kinds: &[u8] = match name {
        "GET" | "HGET" => b"$_",
        "SET" => b"+$_",
        "SETEX" | "MSET" | "MULTI" | "SELECT" => b"+",
        "PING" => b"+$*",
        "DEL" | "EXISTS" | "EXPIRE" | "TTL" | "INCR" | "INCRBY" | "DECR" | "HSET" | "SADD" | "LPUSH" | "RPUSH"
        | "LLEN" | "PUBLISH" => b":",
        "MGET" | "HMGET" | "HGETALL" | "LRANGE" | "SMEMBERS" | "ZRANGE" | "KEYS" | "SCAN" | "EXEC" | "BLPOP"
        | "BRPOP" => b"*%~_",
        _ => return true,
    };
    kinds.contains(&kind)
}
