//! The table of directives. The defaults and ranges are those of Redis 8.8, or else of Valkey 9.1.

use piccolo_admin_api::settings::Syntax;

use super::Change::{
    self, Bytes, BytesOrPercent, Immutable, NoValue, OfRow, OomScores, Percentiles, Plain,
    Protected, Restart, SavePoints, Words, YesOrNo,
};
use super::{Definition, Effect};

const INT_MAX: i64 = i32::MAX as i64;
const INT: Change = range(0, INT_MAX);
const LONG: Change = range(0, i64::MAX);
const PORT: Change = range(0, 65535);
const TEXT: Change = Plain(Syntax::Text);
const SHUTDOWN: Change = Words(&["default", "save", "nosave", "now", "force", "safe", "failover"]);
const FIXED_ENCODINGS: &str = "has no effect, because encodings have fixed limits: remove this";

/// Every directive. A row that names no effect has none.
#[rustfmt::skip]
pub static TABLE: &[Definition] = &[
    row("acl-pubsub-default", "resetchannels", OfRow).setting("acl-pubsub-default"),
    row("aclfile", "", Immutable).setting("aclfile"),
    row("acllog-max-len", "128", OfRow).setting("acllog-max-len"),
    row("availability-zone", "", Restart).not_portable().setting("zone"),
    row("bf-error-rate", "0.01", OfRow).not_portable().setting("bf-error-rate"),
    row("bf-expansion-factor", "2", OfRow).not_portable().setting("bf-expansion-factor"),
    row("bf-initial-size", "100", OfRow).not_portable().setting("bf-initial-size"),
    row("busy-reply-threshold lua-time-limit", "5000", OfRow).setting("busy-reply-threshold"),
    row("maxclients", "10000", OfRow).setting("clients-max"),
    row("maxmemory", "0", OfRow).setting("max-memory"),
    row("maxmemory-policy", "noeviction", OfRow).setting("evict"),
    row("notify-keyspace-events", "", OfRow).setting("notify-keyspace-events"),
    row("requirepass", "", OfRow).setting("requirepass"),
    row("slowlog-log-slower-than commandlog-execution-slower-than", "10000", OfRow)
        .setting("slowlog-log-slower-than"),
    row("slowlog-max-len commandlog-slow-execution-max-len", "128", OfRow)
        .setting("slowlog-max-len"),
    row("timeout", "0", OfRow).setting("timeout"),
    row("tracking-table-max-keys", "1000000", OfRow).setting("tracking-table-max-keys"),
    row("unixsocket", "", Immutable).setting("unixsocket"),
    row("unixsocketperm", "0", Immutable).setting("unixsocketperm"),

    row("appendfsync", "everysec", one_of(&["everysec", "always", "no"])).near("sync"),
    row("appendonly", "no", YesOrNo).near("data-dir"),
    row("dir", ".", Protected).near("data-dir"),
    row("save", "3600 1 300 100 60 10000", SavePoints).near("data-dir"),
    row("shutdown-on-sigint", "default", SHUTDOWN).near("data-dir"),
    row("shutdown-on-sigterm", "default", SHUTDOWN).near("data-dir"),
    row("bind", "* -::*", Restart).near("client"),
    row("port", "6379", Restart).near("client"),
    row("client-output-buffer-limit",
        "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60", OfRow)
        .near("client-output-buffer-limit"),
    row("io-threads", "1", Restart).near("shards"),
    row("log-format", "legacy", Restart).not_portable().near("log-format"),
    row("loglevel", "notice", OfRow).near("log-level"),
    row("protected-mode", "yes", OfRow).near("protected-mode"),
    row("proto-max-bulk-len", "536870912", Bytes(1 << 20)).near("value-bytes-max"),
    row("rename-command", "", NoValue).near("aclfile"),
    row("user", "", NoValue).near("aclfile"),
    row("tls-auth-clients", "yes", Restart).near("tls-auth-clients"),
    row("tls-auth-clients-user", "off", Restart).not_portable().near("tls-auth-clients-user"),
    row("tls-ca-cert-dir", "", Restart).near("tls-ca"),
    row("tls-ca-cert-file", "", Restart).near("tls-ca"),
    row("tls-cert-file", "", Restart).near("tls-cert"),
    row("tls-port", "0", Restart).near("tls-cert"),
    row("tls-key-file", "", Restart).near("tls-key"),
    row("tls-key-file-pass", "", Restart).near("tls-key"),
    row("appenddirname", "appendonlydir", Immutable).combined(),
    row("appendfilename", "appendonly.aof", Immutable).combined(),
    row("daemonize", "no", Immutable).combined(),
    row("databases", "16", Immutable).combined(),
    row("dbfilename", "dump.rdb", Protected).combined(),
    row("include", "", NoValue).combined(),
    row("loadmodule", "", NoValue).combined(),
    row("logfile", "", Immutable).combined(),
    row("pidfile", "", Immutable).combined(),
    row("supervised", "no", Immutable).combined(),
    row("syslog-enabled", "no", Immutable).combined(),
    row("syslog-facility", "local0", Immutable).combined(),
    row("syslog-ident", "redis", Immutable).combined(),
    row("tls-ciphers", "", Restart).combined(),
    row("tls-ciphersuites", "", Restart).combined(),
    row("tls-protocols", "", Restart).combined(),

    row("enable-debug-command", "no", Immutable).differs("there is no DEBUG command"),
    row("enable-module-command", "no", Immutable).differs("modules cannot be loaded"),
    row("enable-protected-configs", "no", Immutable).differs("CONFIG SET never changes a path"),
    row("json.max-document-size", "0", Bytes(0)).not_portable()
        .differs("proto-max-bulk-len limits a document"),
    row("json.max-path-limit", "128", INT).not_portable()
        .differs("a document has at most 128 levels"),
    row("lua-enable-deprecated-api lua-enable-insecure-api", "no", Immutable)
        .differs("scripts lack getfenv, setfenv and newproxy"),
    row("maxmemory-clients", "0", BytesOrPercent)
        .differs("the clients' memory budget follows from maxmemory"),
    row("no-appendfsync-on-rewrite", "no", YesOrNo)
        .differs("the WAL is fsynced during compaction too"),
    row("stop-writes-on-bgsave-error", "yes", YesOrNo)
        .differs("a failed save refuses no write, but a failed write to the WAL does"),

    row("aof-load-truncated", "yes", YesOrNo)
        .refused("a write that a crash has cut short is always dropped: remove this"),
    row("aof-timestamp-enabled", "no", YesOrNo)
        .refused("remove this, and see `piccolo backup --help` for point-in-time recovery"),
    row("bind-source-addr", "", TEXT)
        .refused("remove this, and choose the source address with a route"),
    row("client-default-resp", "2", range(2, 3)).not_portable()
        .refused("remove this, and let clients send HELLO 3"),
    row("cluster-enabled", "no", Immutable)
        .refused("run `piccolo dev` or `piccolo serve`, which serve Redis Cluster clients"),
    row("import-mode", "no", YesOrNo).not_portable()
        .refused("remove this, and copy keys with `piccolo import`"),
    row("min-replicas-to-write min-slaves-to-write", "0", INT)
        .refused("run three nodes with `piccolo serve`, where a write needs a majority"),
    row("rdma-port", "0", PORT).not_portable().refused("there is no RDMA: use port"),
    row("replicaof slaveof", "", Immutable)
        .refused("add a replica with `piccolo serve --join`, or follow a Redis \
            with `piccolo import --follow`"),
    row("socket-mark-id", "0", Immutable)
        .refused("remove this, and let the firewall match the port"),
    row("unixsocketgroup", "", Immutable).not_portable()
        .refused("put the socket into a setgid directory of that group"),
    row("sentinel", "", NoValue)
        .refused("nodes fail over by themselves and answer \
            Sentinel clients: run `piccolo serve --sentinel-port 26379`"),

    // Redis' replication, in which this node takes no part.
    row("dual-channel-replication-enabled", "no", YesOrNo).not_portable(),
    row("masterauth primaryauth", "", TEXT),
    row("masteruser primaryuser", "", TEXT),
    row("min-replicas-max-lag min-slaves-max-lag", "10", INT),
    row("propagation-error-behavior", "ignore", one_of(&["ignore", "panic", "panic-on-replicas"])),
    row("rdb-del-sync-files", "no", YesOrNo),
    row("repl-backlog-size", "1048576", Bytes(1)),
    row("repl-backlog-ttl", "3600", LONG),
    row("repl-disable-tcp-nodelay", "no", YesOrNo),
    row("repl-diskless-load", "disabled",
        one_of(&["disabled", "on-empty-db", "swapdb", "flushdb", "flush-before-load"]))
        .not_portable(),
    row("repl-diskless-sync", "yes", YesOrNo),
    row("repl-diskless-sync-delay", "5", INT),
    row("repl-diskless-sync-max-replicas", "0", INT),
    row("repl-mptcp", "no", Immutable).not_portable(),
    row("repl-ping-replica-period repl-ping-slave-period", "10", range(1, INT_MAX)),
    row("repl-timeout", "60", range(1, INT_MAX)),
    row("replica-announce-ip slave-announce-ip", "", TEXT),
    row("replica-announce-port slave-announce-port", "0", PORT),
    row("replica-announced", "yes", YesOrNo),
    row("replica-full-sync-buffer-limit", "0", Bytes(0)).not_portable(),
    row("replica-ignore-disk-write-errors", "no", YesOrNo),
    row("replica-ignore-maxmemory slave-ignore-maxmemory", "yes", YesOrNo),
    row("replica-lazy-flush slave-lazy-flush", "no", YesOrNo),
    row("replica-priority slave-priority", "100", INT),
    row("replica-read-only slave-read-only", "yes", YesOrNo),
    row("replica-serve-stale-data slave-serve-stale-data", "yes", YesOrNo),
    row("shutdown-timeout", "10", INT),
    row("tls-client-cert-file", "", TEXT),
    row("tls-client-key-file", "", TEXT),
    row("tls-client-key-file-pass", "", TEXT),
    row("tls-replication", "no", YesOrNo),

    // Redis Cluster and RDMA, which cannot be turned on.
    row("cluster-allow-pubsubshard-when-down", "yes", YesOrNo),
    row("cluster-allow-reads-when-down", "no", YesOrNo),
    row("cluster-allow-replica-migration", "yes", YesOrNo),
    row("cluster-announce-bus-port", "0", PORT),
    row("cluster-announce-client-ipv4", "", TEXT).not_portable(),
    row("cluster-announce-client-ipv6", "", TEXT).not_portable(),
    row("cluster-announce-client-port", "0", PORT).not_portable(),
    row("cluster-announce-client-tls-port", "0", PORT).not_portable(),
    row("cluster-announce-hostname", "", TEXT).not_portable(),
    row("cluster-announce-human-nodename", "", TEXT).not_portable(),
    row("cluster-announce-ip", "", TEXT).not_portable(),
    row("cluster-announce-port", "0", PORT),
    row("cluster-announce-tls-port", "0", PORT),
    row("cluster-blacklist-ttl", "60", LONG).not_portable(),
    row("cluster-compatibility-sample-ratio", "0", range(0, 100)).not_portable(),
    row("cluster-config-file", "nodes.conf", Immutable),
    row("cluster-config-save-behavior", "sync", one_of(&["sync", "best-effort"])).not_portable(),
    row("cluster-databases", "1", Immutable).not_portable(),
    row("cluster-link-sendbuf-limit", "0", Bytes(0)),
    row("cluster-manual-failover-timeout", "5000", range(1, INT_MAX)).not_portable(),
    row("cluster-migration-barrier", "1", INT),
    row("cluster-node-timeout", "15000", LONG),
    row("cluster-ping-interval", "0", LONG).not_portable(),
    row("cluster-port", "0", Immutable),
    row("cluster-preferred-endpoint-type", "ip", one_of(&["ip", "hostname", "unknown-endpoint"])),
    row("cluster-replica-no-failover cluster-slave-no-failover", "no", YesOrNo),
    row("cluster-replica-validity-factor cluster-slave-validity-factor", "10", INT),
    row("cluster-require-full-coverage", "yes", YesOrNo),
    row("cluster-slot-migration-handoff-max-lag-bytes", "1048576", Bytes(0)).not_portable(),
    row("cluster-slot-migration-log-max-len", "1000", LONG).not_portable(),
    row("cluster-slot-migration-max-archived-tasks", "32", range(1, INT_MAX)).not_portable(),
    row("cluster-slot-migration-sync-buffer-drain-timeout", "60000", LONG).not_portable(),
    row("cluster-slot-migration-write-pause-timeout", "10000", LONG).not_portable(),
    row("cluster-slot-stats-enabled", "no",
        Words(&["no", "yes", "cpu", "net", "mem"])).not_portable(),
    row("rdma-bind", "", TEXT).not_portable(),
    row("rdma-completion-vector", "-1", Immutable).not_portable(),
    row("rdma-rx-size", "1048576", Immutable).not_portable(),
    row("slot-migration-max-failover-repl-bytes", "0", Bytes(0)).not_portable(),
    row("cluster-message-gossip-perc", "10", range(1, 100)).not_portable(),
    row("tls-cluster", "no", YesOrNo),

    // The files that the WAL replaces. It is always checksummed, and compacts itself.
    row("aof-disable-auto-gc", "no", YesOrNo),
    row("aof-load-corrupt-tail-max-size", "0", LONG).not_portable(),
    row("aof-rewrite-incremental-fsync", "yes", YesOrNo),
    row("aof-use-rdb-preamble", "yes", YesOrNo),
    row("auto-aof-rewrite-min-size", "67108864", Bytes(0)),
    row("auto-aof-rewrite-percentage", "100", INT),
    row("key-load-delay", "0", range(-INT_MAX - 1, INT_MAX)),
    row("loading-process-events-interval-bytes", "524288", range(1024, INT_MAX)),
    row("rdb-key-save-delay", "0", range(-INT_MAX - 1, INT_MAX)),
    row("rdb-save-incremental-fsync", "yes", YesOrNo),
    row("rdb-version-check", "strict", one_of(&["strict", "relaxed"])).not_portable(),
    row("rdbchecksum", "yes", Immutable),
    row("rdbcompression", "yes", YesOrNo),

    // Encodings. Payloads of RESTORE are always validated.
    row("array-slice-size", "4096", range(256, 65536)).not_portable(),
    row("array-sparse-kmax", "10", range(0, 256)).not_portable(),
    row("array-sparse-kmin", "5", range(0, 256)).not_portable(),
    row("hash-max-listpack-entries hash-max-ziplist-entries", "512", LONG)
        .differs(FIXED_ENCODINGS),
    row("hash-max-listpack-value hash-max-ziplist-value", "64", Bytes(0))
        .differs(FIXED_ENCODINGS),
    row("hash-seed", "", Immutable).not_portable(),
    row("hll-sparse-max-bytes", "3000", Bytes(0)),
    row("list-compress-depth", "0", INT),
    row("list-max-listpack-size list-max-ziplist-size", "-2", range(-INT_MAX - 1, INT_MAX))
        .differs(FIXED_ENCODINGS),
    row("list-max-ziplist-entries", "512", Immutable).not_portable(),
    row("list-max-ziplist-value", "64", Immutable).not_portable(),
    row("sanitize-dump-payload", "no", one_of(&["no", "yes", "clients"])),
    row("set-max-intset-entries", "512", LONG).differs(FIXED_ENCODINGS),
    row("set-max-listpack-entries", "128", LONG).not_portable().differs(FIXED_ENCODINGS),
    row("set-max-listpack-value", "64", LONG).not_portable().differs(FIXED_ENCODINGS),
    row("stream-idmp-duration", "100", range(1, 86400)).not_portable()
        .differs("set this for each stream with XCFGSET"),
    row("stream-idmp-maxsize", "100", range(1, 10000)).not_portable()
        .differs("set this for each stream with XCFGSET"),
    row("stream-node-max-bytes", "4096", OfRow).setting("stream-node-max-bytes"),
    row("stream-node-max-entries", "100", OfRow).setting("stream-node-max-entries"),
    row("vset-force-single-threaded-execution", "no", YesOrNo).not_portable(),
    row("zset-max-listpack-entries zset-max-ziplist-entries", "128", LONG)
        .differs(FIXED_ENCODINGS),
    row("zset-max-listpack-value zset-max-ziplist-value", "64", Bytes(0))
        .differs(FIXED_ENCODINGS),

    // Memory management.
    row("active-defrag-cycle-max", "25", range(1, 99)),
    row("active-defrag-cycle-min", "1", range(1, 99)),
    row("active-defrag-cycle-us", "500", range(0, 100_000)).not_portable(),
    row("active-defrag-ignore-bytes", "104857600", Bytes(1)),
    row("active-defrag-max-scan-fields", "1000", range(1, i64::MAX)),
    row("active-defrag-threshold-lower", "10", range(0, 1000)),
    row("active-defrag-threshold-upper", "100", range(0, 1000)),
    row("active-expire-effort", "1", range(1, 10)),
    row("activedefrag", "no", YesOrNo).not_portable(),
    row("activerehashing", "yes", YesOrNo),
    row("disable-thp", "yes", Immutable),
    row("jemalloc-bg-thread", "yes", YesOrNo),
    row("lazyexpire-nested-arbitrary-keys", "yes", YesOrNo).not_portable(),
    row("lazyfree-lazy-eviction", "no", YesOrNo),
    row("lazyfree-lazy-expire", "no", YesOrNo),
    row("lazyfree-lazy-server-del", "no", YesOrNo),
    row("lazyfree-lazy-user-del", "no", YesOrNo),
    row("lazyfree-lazy-user-flush", "no", YesOrNo),
    row("lfu-decay-time", "1", INT),
    row("lfu-log-factor", "10", INT),
    row("maxmemory-eviction-tenacity", "10", range(0, 100)),
    row("maxmemory-samples", "5", range(1, 64)),
    row("oom-score-adj", "no", one_of(&["no", "yes", "relative", "absolute"])),
    row("oom-score-adj-values", "0 200 800", OomScores),

    // Connections. Certificates are reloaded when they change.
    row("client-query-buffer-limit", "1073741824", Bytes(1 << 20)),
    row("max-new-connections-per-cycle", "10", range(1, 1000)).not_portable(),
    row("max-new-tls-connections-per-cycle", "1", range(1, 1000)).not_portable(),
    row("mptcp", "no", Immutable).not_portable(),
    row("tcp-backlog", "511", Immutable),
    row("tcp-keepalive", "300", INT),
    row("tls-auto-reload-interval", "0", INT).not_portable(),
    row("tls-dh-params-file", "", TEXT),
    row("tls-prefer-server-ciphers", "no", YesOrNo),
    row("tls-session-cache-size", "20480", INT),
    row("tls-session-cache-timeout", "300", INT),
    row("tls-session-caching", "yes", YesOrNo),

    // Scheduling.
    row("aof-rewrite-cpulist aof_rewrite_cpulist", "", Immutable).not_portable(),
    row("bgsave-cpulist bgsave_cpulist", "", Immutable).not_portable(),
    row("bio-cpulist bio_cpulist", "", Immutable).not_portable(),
    row("dynamic-hz", "yes", YesOrNo).not_portable(),
    row("events-per-io-thread", "2", INT).not_portable(),
    row("hz", "10", INT),
    row("io-threads-do-reads", "no", Immutable).not_portable(),
    row("lookahead", "16", range(1, INT_MAX)).not_portable(),
    row("io-threads-always-active", "no", YesOrNo).not_portable(),
    row("min-io-threads-avoid-copy-reply", "7", INT).not_portable(),
    row("min-string-size-avoid-copy-reply", "16384", INT).not_portable(),
    row("min-string-size-avoid-copy-reply-threaded", "65536", INT).not_portable(),
    row("prefetch-batch-max-size", "16", range(0, 128)).not_portable(),
    row("server-cpulist server_cpulist", "", Immutable).not_portable(),

    // Cuckoo filters, which the Bloom module of Redis also has.
    row("cf-bucket-size", "2", INT).not_portable(),
    row("cf-expansion-factor", "1", INT).not_portable(),
    row("cf-initial-size", "1024", INT).not_portable(),
    row("cf-max-expansions", "32", INT).not_portable(),
    row("cf-max-iterations", "20", INT).not_portable(),

    // Diagnostics and the rest.
    row("always-show-logo", "no", Immutable),
    row("commandlog-large-reply-max-len", "128", LONG).not_portable(),
    row("commandlog-large-request-max-len", "128", LONG).not_portable(),
    row("commandlog-reply-larger-than", "1048576", range(-1, i64::MAX)).not_portable(),
    row("commandlog-request-larger-than", "1048576", range(-1, i64::MAX)).not_portable(),
    row("crash-log-enabled", "yes", YesOrNo),
    row("crash-memcheck-enabled", "yes", YesOrNo),
    row("debug-context", "", TEXT).not_portable(),
    row("enable-debug-assert", "no", Immutable).not_portable(),
    row("extended-redis-compatibility", "no", YesOrNo).not_portable(),
    row("hide-user-data-from-log", "no", YesOrNo).not_portable(),
    row("ignore-warnings", "", TEXT),
    row("key-memory-histograms", "no", YesOrNo).not_portable(),
    row("latency-monitor-threshold", "0", LONG),
    row("latency-tracking", "yes", YesOrNo),
    row("latency-tracking-info-percentiles", "50 99 99.9", Percentiles),
    row("locale-collate", "", TEXT).not_portable(),
    row("log-timestamp-format", "legacy",
        one_of(&["legacy", "iso8601", "milliseconds"])).not_portable(),
    row("lua-replicate-commands", "yes", Immutable).not_portable(),
    row("proc-title-template", "{title} {listen-addr} {server-mode}", TEXT).not_portable(),
    row("set-proc-title", "yes", Immutable),
    row("slowlog-entry-max-argc", "32", range(2, INT_MAX)).not_portable(),
    row("slowlog-entry-max-string-len", "128", range(1, i64::MAX)).not_portable(),
    row("use-exit-on-panic", "no", YesOrNo),
    row("watchdog-period", "0", INT),
];

impl Definition {
    const fn setting(self, row: &'static str) -> Self {
        Self { effect: Effect::Setting(row), ..self }
    }

    const fn near(self, flag: &'static str) -> Self {
        Self { effect: Effect::Combined(Some(flag)), ..self }
    }

    const fn combined(self) -> Self {
        Self { effect: Effect::Combined(None), ..self }
    }

    const fn differs(self, how: &'static str) -> Self {
        Self { effect: Effect::Differs { how }, ..self }
    }

    const fn refused(self, advice: &'static str) -> Self {
        Self { effect: Effect::Refused { advice }, ..self }
    }

    const fn not_portable(self) -> Self {
        Self { is_portable: false, ..self }
    }
}

const fn row(names: &'static str, default: &'static str, change: Change) -> Definition {
    Definition { names, default, change, effect: Effect::Irrelevant, is_portable: true }
}

const fn range(least: i64, most: i64) -> Change {
    Plain(Syntax::Integer(least, most))
}

const fn one_of(words: &'static [&'static str]) -> Change {
    Plain(Syntax::Choice(words))
}
