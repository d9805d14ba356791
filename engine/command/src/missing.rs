//! The Redis commands that Piccolo does not support, and the hints that their error replies give.

/// The hint for commands of unsupported data types.
const UNSUPPORTED_TYPE_HINT: &str =
    "The supported types are strings, hashes, lists, sets, sorted sets and streams";

/// The hint for an unsupported command that has no alternative to suggest.
const COMMAND_LIST_HINT: &str = "COMMAND LIST shows the supported commands";

/// The unsupported commands of Redis 8.8 and Valkey 9.1, as (command group, space-separated names,
/// hint for the client).
pub(super) const UNSUPPORTED_COMMANDS: &[(&str, &str, &str)] = &[
    (
        "array",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
         armset arnext arop arring arscan arseek arset",
        UNSUPPORTED_TYPE_HINT,
    ),
    ("cluster", "clusterscan", "Use SCAN, which covers the whole cluster at the client port"),
    ("generic", "dump migrate restore", "See `piccolo import` and `piccolo backup`"),
    (
        "geo",
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
         georadiusbymember_ro geosearch geosearchstore",
        UNSUPPORTED_TYPE_HINT,
    ),
    ("hash", "hgetdel", "Use HMGET and HDEL inside MULTI"),
    (
        "hash, expiry of fields",
        "hexpire hexpireat hexpiretime hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl \
         hsetex httl",
        "Hash field expiry is not supported: use EXPIRE on the hash, or a key for each field",
    ),
    ("hyperloglog", "pfadd pfcount pfdebug pfmerge pfselftest", UNSUPPORTED_TYPE_HINT),
    (
        "scripting",
        "fcall fcall_ro function",
        "Functions are not supported: use EVAL or SCRIPT LOAD",
    ),
    (
        "server",
        "debug failover hotkeys lolwut module monitor psync replconf replicaof restore-asking \
         slaveof sync trimslots",
        COMMAND_LIST_HINT,
    ),
    ("server, logs", "commandlog", "Use SLOWLOG"),
    ("server, saving", "bgrewriteaof bgsave save", "See --data-dir and `piccolo backup`"),
    ("stream", "xcfgset xidmprecord xnack", COMMAND_LIST_HINT),
    ("stream, deleting", "xackdel xdelex", "Use XACK and XDEL, inside MULTI if both are needed"),
    ("string", "digest lcs", COMMAND_LIST_HINT),
    ("string, with expiry", "increx msetex", "Use INCRBY or MSET, and EXPIRE, inside MULTI"),
    (
        "vector set",
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem \
         vsetattr vsim",
        UNSUPPORTED_TYPE_HINT,
    ),
];

/// The unsupported subcommands of supported commands, as (container, space-separated names).
pub(super) const UNSUPPORTED_SUBCOMMANDS: &[(&str, &str)] = &[
    ("client", "capa import-source"),
    (
        "cluster",
        "bumpepoch cancelslotmigrations flushslot getslotmigrations links migrateslots migration \
         saveconfig set-config-epoch slot-stats syncslots",
    ),
    ("command", "getkeysandflags"),
    ("latency", "graph"),
    ("memory", "doctor malloc-stats purge stats"),
    ("script", "debug show"),
];

/// Whether a lowercase name, which may be `command|subcommand`, is one that only Piccolo lacks.
pub(super) fn is_unsupported(name: &[u8]) -> bool {
    let mut parts = name.splitn(2, |byte| *byte == b'|');
    let (command, subcommand) = (parts.next().unwrap_or_default(), parts.next());
    let listed = UNSUPPORTED_SUBCOMMANDS.iter().filter(|(it, _)| it.as_bytes() == command);
    let mut subcommands = listed.flat_map(|(_, names)| names.split(' '));
    hint(command).is_some() || subcommands.any(|it| Some(it.as_bytes()) == subcommand)
}

/// The names of the Redis and Valkey commands that Piccolo does not support.
pub fn missing() -> impl Iterator<Item = &'static str> {
    UNSUPPORTED_COMMANDS.iter().flat_map(|(_, names, _)| names.split(' '))
}

/// The hint for an unsupported Redis command; `None` for any other name.
pub(super) fn hint(name: &[u8]) -> Option<&'static str> {
    let has = |names: &&str| names.split(' ').any(|one| name.eq_ignore_ascii_case(one.as_bytes()));
    let group = UNSUPPORTED_COMMANDS.iter().find(|(_, names, _)| has(names));
    group.map(|(_, _, hint)| *hint)
}
