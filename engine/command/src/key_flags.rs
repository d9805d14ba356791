//! The flags of Redis' key specifications (`RO`, `RW`, `access`, ...): what a command does to its
//! keys.

use super::spec::Command;

/// Space-separated command names, and the flags of each of their key specifications (source:
/// redis).
const FLAGS: &[(&str, &[&str])] = &[
    (
        "exists hexists hlen hstrlen llen memory|usage object|encoding object|freq object|idletime \
         object|refcount scard sismember strlen touch type watch xlen zcard",
        &["RO"],
    ),
    ("xreadgroup", &["RO access"]),
    (
        "append hsetnx linsert lpush lpushx rpush rpushx sadd xgroup|create xgroup|createconsumer",
        &["RW insert"],
    ),
    (
        "expire expireat hmset hset lset persist pexpire pexpireat setrange xack xadd xclaim \
         xgroup|setid xsetid zadd",
        &["RW update"],
    ),
    (
        "delex delifeq hdel lrem ltrim srem xautoclaim xdel xgroup|delconsumer xgroup|destroy \
         xtrim zrem zremrangebylex zremrangebyrank zremrangebyscore",
        &["RW delete"],
    ),
    ("getdel lmpop lpop rpop spop zmpop zpopmax zpopmin", &["RW access delete"]),
    ("bitfield set", &["RW access update variable_flags"]),
    ("msetnx setnx", &["OW insert"]),
    ("mset psetex setex", &["OW update"]),
    ("del unlink", &["RM delete"]),
    ("lmove rpoplpush smove", &["RW access delete", "RW insert"]),
    ("rename", &["RW access delete", "OW update"]),
    ("renamenx", &["RW access delete", "OW insert"]),
    ("copy", &["RO access", "OW update"]),
    ("sinterstore", &["RW update", "RO access"]),
    (
        "bitop sdiffstore sunionstore zdiffstore zinterstore zrangestore zunionstore",
        &["OW update", "RO access"],
    ),
    ("sort", &["RO access", "RO access", "OW update"]),
    ("sort_ro", &["RO access", "RO access"]),
];

/// The flags of each key specification of a command, separated by spaces.
pub(super) fn key_flags(command: &Command) -> &'static [&'static str] {
    match FLAGS.iter().find(|(names, _)| names.split(' ').any(|name| name == command.name)) {
        Some((_, flags)) => flags,
        None if command.is_write() => &["RW access update"],
        None => &["RO access"],
    }
}
