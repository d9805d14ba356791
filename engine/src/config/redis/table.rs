//! What each directive of Redis 7 to 8.8 and of Valkey 9.1 means for Piccolo.

use Effect::{Combined, Differs, Irrelevant, Refused, Setting};

/// The start of a directive that gives any flag of `piccolo serve`.
pub(super) const FLAG_PREFIX: &str = "piccolo-";

/// The directives that take any number of values. The others take one.
pub(super) const LISTS: &str = "bind client-output-buffer-limit latency-tracking-info-percentiles \
    loadmodule oom-score-adj-values rdma-bind rename-command replicaof save sentinel \
    shutdown-on-sigint shutdown-on-sigterm user";

/// Other names for directives of [`TABLE`].
const ALIASES: [(&str, &str); 5] = [
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("slaveof", "replicaof"),
];

/// What Piccolo does with a directive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It is the value of this row in the table of settings.
    Setting(&'static str),
    /// The translation converts it, or combines it with others. In `piccolo serve`, this flag is
    /// the nearest, if there is one.
    Combined(Option<&'static str>),
    /// It tunes something that Piccolo lacks, or does in its own way.
    Irrelevant,
    /// Piccolo behaves as with the value `like`. Another value gets a warning, since Piccolo's
    /// behavior loses no data and admits no more clients.
    Differs { like: &'static str, how: &'static str },
    /// Piccolo cannot do what it asks, unless it has this value.
    Refused { unless: Option<&'static str>, advice: &'static str },
}

/// Names, separated by spaces, and their effect.
#[rustfmt::skip]
pub(super) const TABLE: &[(&str, Effect)] = &[
    ("acl-pubsub-default", Setting("acl-pubsub-default")),
    ("aclfile", Setting("aclfile")),
    ("acllog-max-len", Setting("acllog-max-len")),
    ("availability-zone", Setting("zone")),
    ("bf-error-rate", Setting("bf-error-rate")),
    ("bf-expansion-factor", Setting("bf-expansion-factor")),
    ("bf-initial-size", Setting("bf-initial-size")),
    ("busy-reply-threshold", Setting("busy-reply-threshold")),
    ("maxclients", Setting("clients-max")),
    ("maxmemory", Setting("max-memory")),
    ("maxmemory-policy", Setting("evict")),
    ("notify-keyspace-events", Setting("notify-keyspace-events")),
    ("requirepass", Setting("requirepass")),
    ("slowlog-log-slower-than", Setting("slowlog-log-slower-than")),
    ("slowlog-max-len", Setting("slowlog-max-len")),
    ("timeout", Setting("timeout")),
    ("tracking-table-max-keys", Setting("tracking-table-max-keys")),
    ("unixsocket", Setting("unixsocket")),
    ("unixsocketperm", Setting("unixsocketperm")),

    ("appendfsync", Combined(Some("sync"))),
    ("appendonly dir save shutdown-on-sigint shutdown-on-sigterm", Combined(Some("data-dir"))),
    ("bind port", Combined(Some("client"))),
    ("client-output-buffer-limit", Combined(Some("client-output-buffer-limit"))),
    ("io-threads", Combined(Some("shards"))),
    ("log-format", Combined(Some("log-format"))),
    ("loglevel", Combined(Some("log-level"))),
    ("protected-mode", Combined(Some("protected-mode"))),
    ("proto-max-bulk-len", Combined(Some("value-bytes-max"))),
    ("rename-command user", Combined(Some("aclfile"))),
    ("tls-auth-clients", Combined(Some("tls-auth-clients"))),
    ("tls-auth-clients-user", Combined(Some("tls-auth-clients-user"))),
    ("tls-ca-cert-dir tls-ca-cert-file", Combined(Some("tls-ca"))),
    ("tls-cert-file tls-port", Combined(Some("tls-cert"))),
    ("tls-key-file tls-key-file-pass", Combined(Some("tls-key"))),
    ("appenddirname appendfilename daemonize databases dbfilename include loadmodule logfile \
      pidfile supervised tls-ciphers tls-ciphersuites tls-protocols", Combined(None)),

    ("enable-debug-command", differs("no", "there is no DEBUG command")),
    ("enable-module-command", differs("no", "modules cannot be loaded")),
    ("enable-protected-configs", differs("no", "CONFIG SET never changes a path")),
    ("json.max-document-size", differs("0", "proto-max-bulk-len limits a document")),
    ("json.max-path-limit", differs("128", "a document has at most 128 levels")),
    ("lua-enable-deprecated-api lua-enable-insecure-api",
        differs("no", "scripts lack getfenv, setfenv and newproxy")),
    ("maxmemory-clients", differs("0", "the clients' memory budget follows from maxmemory")),
    ("no-appendfsync-on-rewrite", differs("no", "the WAL is fsynced during compaction too")),
    ("stop-writes-on-bgsave-error", differs("yes", "writes are refused while the disk fails")),
    ("syslog-enabled", differs("no", "the log goes only to logfile or standard output")),

    ("aof-load-truncated",
        refused("yes", "a write that a crash has cut short is always dropped: remove this")),
    ("aof-timestamp-enabled",
        refused("no", "remove this, and see `piccolo backup --help` for point-in-time recovery")),
    ("bind-source-addr", refused("", "remove this, and choose the source address with a route")),
    ("client-default-resp", refused("2", "remove this, and let clients send HELLO 3")),
    ("cluster-enabled",
        refused("no", "run `piccolo dev` or `piccolo serve`, which serve Redis Cluster clients")),
    ("import-mode", refused("no", "remove this, and copy keys with `piccolo import`")),
    ("min-replicas-to-write",
        refused("0", "run three nodes with `piccolo serve`, where a write needs a majority")),
    ("rdma-port", refused("0", "there is no RDMA: use port")),
    ("replicaof", refused("no one", "add a replica with `piccolo serve --join`, or follow a Redis \
        with `piccolo import --follow`")),
    ("socket-mark-id", refused("0", "remove this, and let the firewall match the port")),
    ("unixsocketgroup", refused("", "put the socket into a setgid directory of that group")),
    ("sentinel", Refused { unless: None, advice: "nodes fail over by themselves and answer \
        Sentinel clients: run `piccolo serve --sentinel-port 26379`" }),

    // Redis' replication, in which this node takes no part.
    ("dual-channel-replication-enabled masterauth masteruser min-replicas-max-lag \
      min-slaves-max-lag primaryauth primaryuser propagation-error-behavior rdb-del-sync-files \
      repl-backlog-size repl-backlog-ttl repl-disable-tcp-nodelay repl-diskless-load \
      repl-diskless-sync repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-mptcp \
      repl-ping-replica-period repl-ping-slave-period repl-timeout replica-announce-ip \
      replica-announce-port replica-announced replica-full-sync-buffer-limit \
      replica-ignore-disk-write-errors replica-ignore-maxmemory replica-lazy-flush \
      replica-priority replica-read-only replica-serve-stale-data shutdown-timeout \
      slave-announce-ip slave-announce-port slave-ignore-maxmemory slave-lazy-flush slave-priority \
      slave-read-only slave-serve-stale-data tls-client-cert-file tls-client-key-file \
      tls-client-key-file-pass tls-replication", Irrelevant),
    // Redis Cluster and RDMA, which cannot be turned on.
    ("cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down \
      cluster-allow-replica-migration cluster-announce-bus-port cluster-announce-client-ipv4 \
      cluster-announce-client-ipv6 cluster-announce-client-port cluster-announce-client-tls-port \
      cluster-announce-hostname cluster-announce-human-nodename cluster-announce-ip \
      cluster-announce-port cluster-announce-tls-port cluster-blacklist-ttl \
      cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior \
      cluster-databases cluster-link-sendbuf-limit cluster-manual-failover-timeout \
      cluster-migration-barrier cluster-node-timeout cluster-ping-interval cluster-port \
      cluster-preferred-endpoint-type cluster-replica-no-failover cluster-replica-validity-factor \
      cluster-require-full-coverage cluster-slave-no-failover cluster-slave-validity-factor \
      cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
      cluster-slot-migration-max-archived-tasks cluster-slot-migration-sync-buffer-drain-timeout \
      cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled rdma-bind \
      rdma-completion-vector rdma-rx-size slot-migration-max-failover-repl-bytes \
      cluster-message-gossip-perc tls-cluster", Irrelevant),
    // The files that the WAL replaces. It is always checksummed, and compacts itself.
    ("aof-disable-auto-gc aof-load-corrupt-tail-max-size aof-rewrite-incremental-fsync \
      aof-use-rdb-preamble auto-aof-rewrite-min-size auto-aof-rewrite-percentage key-load-delay \
      loading-process-events-interval-bytes rdb-key-save-delay rdb-save-incremental-fsync \
      rdb-version-check rdbchecksum rdbcompression", Irrelevant),
    // Encodings. Payloads of RESTORE are always validated.
    ("array-slice-size array-sparse-kmax array-sparse-kmin hash-max-listpack-entries \
      hash-max-listpack-value hash-max-ziplist-entries hash-max-ziplist-value hash-seed \
      hll-sparse-max-bytes list-compress-depth list-max-listpack-size list-max-ziplist-entries \
      list-max-ziplist-size list-max-ziplist-value sanitize-dump-payload set-max-intset-entries \
      set-max-listpack-entries set-max-listpack-value stream-idmp-duration stream-idmp-maxsize \
      stream-node-max-bytes stream-node-max-entries vset-force-single-threaded-execution \
      zset-max-listpack-entries zset-max-listpack-value zset-max-ziplist-entries \
      zset-max-ziplist-value", Irrelevant),
    // Memory management.
    ("active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us \
      active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower \
      active-defrag-threshold-upper active-expire-effort activedefrag activerehashing disable-thp \
      jemalloc-bg-thread lazyexpire-nested-arbitrary-keys lazyfree-lazy-eviction \
      lazyfree-lazy-expire lazyfree-lazy-server-del lazyfree-lazy-user-del \
      lazyfree-lazy-user-flush lfu-decay-time lfu-log-factor maxmemory-eviction-tenacity \
      maxmemory-samples oom-score-adj oom-score-adj-values", Irrelevant),
    // Connections. Certificates are reloaded when they change.
    ("client-query-buffer-limit max-new-connections-per-cycle max-new-tls-connections-per-cycle \
      mptcp tcp-backlog tcp-keepalive tls-auto-reload-interval tls-dh-params-file \
      tls-prefer-server-ciphers tls-session-cache-size tls-session-cache-timeout \
      tls-session-caching", Irrelevant),
    // Scheduling.
    ("aof-rewrite-cpulist aof_rewrite_cpulist bgsave-cpulist bgsave_cpulist bio-cpulist \
      bio_cpulist dynamic-hz events-per-io-thread hz io-threads-do-reads lookahead \
      io-threads-always-active min-io-threads-avoid-copy-reply \
      min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded \
      prefetch-batch-max-size server-cpulist server_cpulist", Irrelevant),
    // Cuckoo filters, which the Bloom module of Redis also has.
    ("cf-bucket-size cf-expansion-factor cf-initial-size cf-max-expansions cf-max-iterations",
        Irrelevant),
    // Diagnostics and the rest.
    ("always-show-logo commandlog-large-reply-max-len commandlog-large-request-max-len \
      commandlog-reply-larger-than commandlog-request-larger-than crash-log-enabled \
      crash-memcheck-enabled debug-context enable-debug-assert extended-redis-compatibility \
      hide-user-data-from-log ignore-warnings key-memory-histograms latency-monitor-threshold \
      latency-tracking latency-tracking-info-percentiles locale-collate log-timestamp-format \
      lua-replicate-commands proc-title-template set-proc-title slowlog-entry-max-argc \
      slowlog-entry-max-string-len syslog-facility syslog-ident use-exit-on-panic \
      watchdog-period", Irrelevant),
];

/// The effect of the directive with this lower-case name, if Redis or Valkey has one.
pub(crate) fn effect(name: &str) -> Option<Effect> {
    let name = canonical(name);
    TABLE.iter().find(|(names, _)| is_among(names, name)).map(|(_, effect)| *effect)
}

pub(super) fn canonical(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, canonical)| canonical)
}

pub(super) fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|it| it == name)
}

const fn differs(like: &'static str, how: &'static str) -> Effect {
    Differs { like, how }
}

const fn refused(unless: &'static str, advice: &'static str) -> Effect {
    Refused { unless: Some(unless), advice }
}
