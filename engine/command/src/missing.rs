//! The commands of Redis 8.8 and Valkey 9.1 that Piccolo lacks, each with the reason.

/// Commands that are absent for the same reason.
pub(super) struct Absent {
    /// Lowercase and separated by spaces: `command`, which covers its subcommands,
    /// `container|subcommand`, or `prefix.*` for the commands of a module.
    pub(super) names: &'static str,
    /// Why they are absent, a colon, and what to use.
    pub(super) hint: &'static str,
}

pub(super) const ABSENT: &[Absent] = &[
    Absent {
        names: "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems \
            arlen armget armset arnext arop arring arscan arseek arset",
        hint: "There is no array type: use a list, or a hash with the indices as fields",
    },
    Absent {
        names: "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem \
            vsetattr vsim",
        hint: "There is no vector set type: keep vectors in a vector database",
    },
    Absent {
        names: "ft.* _ft.* search.*",
        hint: "There are no search indexes: maintain indexes in sets or sorted sets, or use a \
            search engine",
    },
    Absent {
        names: "ts.* timeseries.*",
        hint: "There is no time series type: use a stream, or a sorted set with times as scores",
    },
    Absent { names: "cf.*", hint: "There are no cuckoo filters: use a Bloom filter or a set" },
    Absent {
        names: "cms.* tdigest.* topk.*",
        hint: "There are no count-min, t-digest or top-k sketches: count exactly with HINCRBY \
            or ZINCRBY",
    },
    Absent { names: "xidmprecord", hint: "Redis uses it only to replay its own AOF: use XADD" },
    Absent {
        names: "psync",
        hint: "Nodes do not use Redis' replication protocol: copy the data with `piccolo \
            backup`, or as an RDB file with `piccolo export`",
    },
    Absent {
        names: "failover",
        hint: "Failover is automatic: SHUTDOWN or `piccolo leave` transfers a node's slots to \
            the other nodes",
    },
    Absent {
        names: "trimslots cluster|cancelslotmigrations cluster|getslotmigrations \
            cluster|migrateslots cluster|migration cluster|syncslots",
        hint: "Slots migrate automatically: see `piccolo status` and `piccolo moves`",
    },
    Absent {
        names: "cluster|bumpepoch cluster|saveconfig cluster|set-config-epoch",
        hint: "There are no configuration epochs and no nodes.conf: omit the command",
    },
    Absent {
        names: "cluster|flushslot",
        hint: "A slot cannot be flushed on its own: use CLUSTER GETKEYSINSLOT and UNLINK",
    },
    Absent {
        names: "cluster|links",
        hint: "There is no cluster bus: `piccolo status` and the metrics describe the peers",
    },
    Absent {
        names: "client|import-source",
        hint: "There is no import mode that suspends expiry: use `piccolo import`",
    },
    Absent {
        names: "module|load module|loadex module|unload",
        hint: "There is no module API, but JSON and Bloom filters are built in: use scripts or \
            functions",
    },
    Absent {
        names: "debug pfdebug pfselftest",
        hint: "It tests Redis' internals, which differ here: inspect a key with OBJECT or \
            MEMORY USAGE",
    },
    Absent {
        names: "script|debug",
        hint: "There is no Lua debugger: MONITOR shows the commands that a script calls",
    },
    Absent {
        names: "commandlog",
        hint: "Large requests and replies are not logged: use SLOWLOG for slow commands",
    },
    Absent {
        names: "hotkeys",
        hint: "Hot keys are always sampled: use `piccolo top` or OBJECT FREQ",
    },
    Absent {
        names: "latency|graph",
        hint: "No latency events are recorded: use SLOWLOG or INFO latencystats",
    },
    Absent {
        names: "memory|malloc-stats",
        hint: "The allocator is not jemalloc: use MEMORY STATS",
    },
    Absent { names: "lolwut", hint: "There is no artwork: INFO server shows the version" },
];

/// The names of the Redis and Valkey commands that Piccolo does not support, without subcommands
/// and the commands of modules.
pub fn missing() -> impl Iterator<Item = &'static str> {
    absent().map(|(name, _)| name).filter(|name| !name.contains(['|', '*']))
}

/// Each absent `command`, `container|subcommand` and module `prefix.*`, with its hint.
pub fn absent() -> impl Iterator<Item = (&'static str, &'static str)> {
    ABSENT.iter().flat_map(|row| row.names.split(' ').map(|name| (name, row.hint)))
}

/// Whether a lowercase name, which may be `command|subcommand`, is one that only Piccolo lacks.
/// Any name with the prefix of a known module counts.
pub(super) fn is_unsupported(name: &[u8]) -> bool {
    let command = name.split(|byte| *byte == b'|').next().unwrap_or_default();
    [command, name].into_iter().any(|name| find(name).is_some())
}

/// The hint for an unsupported Redis command; `None` for any other name.
pub(super) fn hint(name: &[u8]) -> Option<&'static str> {
    find(name).filter(|(listed, _)| !listed.contains('|')).map(|(_, hint)| hint)
}

/// The hint for an unsupported subcommand of a supported container.
pub(super) fn subcommand_hint(container: &str, name: &str) -> Option<&'static str> {
    find(format!("{container}|{name}").as_bytes()).map(|(_, hint)| hint)
}

/// The item of [`absent`] that matches `name`, ignoring case.
pub(super) fn find(name: &[u8]) -> Option<(&'static str, &'static str)> {
    absent().find(|(listed, _)| match listed.as_bytes() {
        [prefix @ .., b'*'] => {
            name.get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix))
        }
        listed => name.eq_ignore_ascii_case(listed),
    })
}
