//! The commands of Redis that there are not, and what a client that calls one is told.

/// What is told of types of values that there are not.
const OTHER_TYPE: &str = "Values are strings, hashes, lists, sets, sorted sets and streams here";

/// The commands of Redis 7.0 that there are not, by the group that Redis has them in, and what a
/// client that calls one is told beside.
pub(super) const MISSING: &[(&str, &str, &str)] = &[
    ("generic", "dump migrate restore", "See `piccolo import` and `piccolo backup`"),
    (
        "geo",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
         georadiusbymember_ro geosearch geosearchstore",
        OTHER_TYPE,
    ),
    ("hyperloglog", "pfadd pfcount pfdebug pfmerge pfselftest", OTHER_TYPE),
    (
        "list",
        "blmove blmpop blpop brpop brpoplpush",
        "No command waits here: ask again and again with LPOP, RPOP or LMOVE",
    ),
    (
        "pubsub",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe",
        "There are no channels here",
    ),
    (
        "scripting",
        "fcall fcall_ro function",
        "There are no functions here: see EVAL and SCRIPT LOAD",
    ),
    (
        "server",
        "acl debug failover lolwut module monitor psync replconf replicaof restore-asking role \
         slaveof sync",
        "See the commands that there are: COMMAND LIST",
    ),
    ("server, saving", "bgrewriteaof bgsave save", "See --data-dir and `piccolo backup`"),
    (
        "sorted-set",
        "bzmpop bzpopmax bzpopmin",
        "No command waits here: ask again and again with ZPOPMIN or ZPOPMAX",
    ),
    ("string", "lcs", "See the commands that there are: COMMAND LIST"),
];

/// The commands of Redis 7.0 that there are not.
pub fn missing() -> impl Iterator<Item = &'static str> {
    MISSING.iter().flat_map(|(_, names, _)| names.split(' '))
}

/// What to tell a client that calls a command of Redis that there is not.
pub(super) fn instead(name: &[u8]) -> &'static str {
    let has = |names: &&str| names.split(' ').any(|one| name.eq_ignore_ascii_case(one.as_bytes()));
    let group = MISSING.iter().find(|(_, names, _)| has(names));
    group.map_or("", |(_, _, instead)| instead)
}
