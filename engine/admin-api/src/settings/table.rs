//! Every setting of a node.

use std::sync::LazyLock;

use piccolo_schema::ids::Slot;
use piccolo_schema::limits::{VALUE_BYTES_MAX, VOTERS_MAX};

use super::Row;
use super::Syntax::{Choice, Integer, Memory, Text};

const CLUSTER: &str = "Cluster";
const REPLICATION: &str = "Replication";
const ACCESS: &str = "Access";
const ADMIN: &str = "Access to the admin port";
const DATA: &str = "Memory and disk";
const ADDRESSES: &str = "Addresses, as HOST:PORT (--host sets them all)";
const LIMITS: &str = "Limits";
const REBALANCING: &str = "Rebalancing";
const PROCESS: &str = "Process";
const CLIENTS: &str = "Clients";
const LOCATION: &str = "Location of keys (fixed when the cluster is created)";
const KUBERNETES: &str = "Kubernetes";
const CERTIFICATES: &str = "TLS certificates";
const TLS: &str = "TLS";

/// The headings with which `--help` begins. The others follow in the order of their rows.
pub const FIRST_HEADINGS: &[&str] =
    &[CLUSTER, REPLICATION, ACCESS, ADMIN, DATA, ADDRESSES, LIMITS, REBALANCING];

/// The unit of sizes. Each size has a minimum, below which the suffix must have been forgotten.
const BYTES: &str = "bytes, optionally with a suffix k, m or g";

/// Passes the table of settings to the macro `$expand`, in the order of `--print-config`.
///
/// A row has its help, its name, the columns of [`Row`], and up to two more
/// parts. The crate that expands a part resolves the names in it.
///
/// * `given FIELD: TYPE`, with `= PARSER` unless that is `FromStr`, makes a flag, a variable and a
///   key of the file. The server reads `config.given.FIELD`. A type that no other flag has needs
///   `FlagValue`, in `engine/src/config/values.rs`.
/// * `shard VARIANT(TYPE) in FIELD` makes `context.settings.FIELD` in each shard, which follows the
///   default, the flag, CONFIG SET and the stored value. The type needs `FromStr` and `Display`.
///   Without `in FIELD`, the shard's `Context` keeps the value where it likes.
///
/// So a new setting needs a row like that of `pipeline-order`, and code that reads the field.
#[macro_export]
macro_rules! settings_table {
    ($expand:ident) => { $expand! {
    /// Bootstrap a new one-node cluster
    "create": flag(CLUSTER, "").omitted_if_unset().common("Create a new cluster"),
        given create: bool;
    /// Join the cluster of these seed nodes, given by their peer addresses
    "join": flag(CLUSTER, "ADDR,..").omitted_if_unset()
        .common("Join the cluster at these peer addresses"),
        given join: Vec<String> = String::from_str;
    /// With --join: bootstrap a cluster once N nodes without one have found each other
    "expect": flag(CLUSTER, "N").omitted_if_unset()
        .common("With --join: create a cluster once N nodes have met"),
        given expect: usize = whole("nodes, including this one, such as 2");
    /// With --join: create the cluster if no seed is in one; only for the first start of the first
    /// node
    "bootstrap": flag(CLUSTER, "").omitted_if_unset(), given bootstrap: bool;
    /// Instead of --create: run one node that listens only for clients, and on --admin if given
    "standalone": flag(CLUSTER, "").omitted_if_unset(), given standalone: bool;
    /// Keep one replica of each key, evict, and continue without the keys of a failed node; all
    /// nodes need it
    "cache": flag(DATA, "").omitted_if_unset(), given cache: bool;
    /// This machine's host name or IP address, or auto for the address from which it reaches
    /// --join; makes the node reachable from other machines
    "host": flag(CLUSTER, "HOST").omitted_if_unset()
        .common("Name or IP address at which others reach this node"), given host: Host;
    /// Stable name, which determines the ring position [default: --host, or the peer address]
    "name": flag(CLUSTER, "NAME"), given name: String;
    /// Refuse nodes and gateways that have another cluster name [default: none, which matches any]
    "cluster-name": flag(ACCESS, "NAME").omitted_if_unset(),
        given cluster_name: String = values::cluster_name;

    /// Listen here for Redis clients, TCP [default: 127.0.0.1:7379]
    "client": flag(ADDRESSES, "ADDR").common("Address for Redis clients [default: 127.0.0.1:7379]"),
        given client: Address;
    /// All addresses for Redis clients, including --client, or none; the prefix - makes one
    /// optional, and clear: exempts it from TLS
    "listen": flag(ADDRESSES, "ADDR,..").omitted_if_unset(),
        given listen: Vec<ListenAddress> = ListenAddress::from_str;
    /// Listen here for Redis Cluster clients, TCP [default: --client, port + 3]
    "cluster-client": flag(ADDRESSES, "ADDR"), given cluster_client: Address;
    /// Listen here for other nodes, TCP and UDP [default: 127.0.0.1:7380]
    "peer": flag(ADDRESSES, "ADDR").common("Address for other nodes [default: 127.0.0.1:7380]"),
        given peer: Address;
    /// Listen here for health checks, the admin API and the web page, HTTP
    /// [default: 127.0.0.1:7381]
    "admin": flag(ADDRESSES, "ADDR").common("Address for operators [default: 127.0.0.1:7381]"),
        given admin: Address;
    /// Serve /livez, /readyz, /servez and /metrics to any machine without a token
    "admin-open-probes": flag(ADMIN, "true|false").by_default("false"),
        given admin_open_probes: bool;
    /// Address advertised to clients [default: --client]
    "advertise-client": flag(ADDRESSES, "ADDR"), given advertise_client: Address;
    /// Address advertised to Redis Cluster clients [default: --cluster-client]
    "advertise-cluster-client": flag(ADDRESSES, "ADDR"), given advertise_cluster_client: Address;
    /// Address advertised to other nodes [default: --peer]
    "advertise-peer": flag(ADDRESSES, "ADDR"), given advertise_peer: Address;

    /// Shards, one thread each [default: number of cores minus 1]
    "shards": flag(PROCESS, "N").within(1..=256, "shards"),
        given shards: u16 = whole("shards, from 1 to 256, such as 4");
    /// Pin shards to cores: auto, off, or a list such as 0,2,4
    "pin": flag(PROCESS, "auto|off|LIST").by_default("auto"), given pin: Pin;
    /// Replicas of each key; the cluster uses the highest value of any member
    "replicas": flag(REPLICATION, "N").by_default("3").stored(Text).only_reported()
        .within(1..=VOTERS_MAX as u64, "replicas of each key"),
        given replicas: u8 = whole("replicas, from 1 to 5, such as 3");
    /// Replicas that must have a write before it is acknowledged
    "acks": flag(REPLICATION, "majority|leader").by_default("majority")
        .compared(2, &["majority", "leader"]), given acks: Acks;
    /// Memory limit for keys and values, such as 512m; 0 for no limit [default: from the cgroup]
    "max-memory": flag(DATA, "BYTES").by_default("0").within(1 << 20..=1 << 50, BYTES).or_zero()
        .common("Memory limit for keys and values, such as 512m")
        .in_config(&["maxmemory"]).stored(Memory).only_reported(),
        given max_memory: ByteCount, shard MemoryMax(usize);
    /// Eviction policy at --max-memory [default: noeviction, or allkeys-lru with --cache]
    "evict": flag(DATA, "POLICY").by_default("noeviction").in_config(&["maxmemory-policy"])
        .common("Eviction policy at that limit, such as allkeys-lru")
        .stored(Choice(&["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl",
            "allkeys-lru", "allkeys-lfu", "allkeys-random", "noeviction"]))
        .compared(0, &["noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random",
            "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"]),
        given evict: Policy, shard Policy(Policy);
    /// Maximum size of a value
    "value-bytes-max": flag(LIMITS, "BYTES").by_default("64m").in_config(&["proto-max-bulk-len"])
        .within(1 << 10..=VALUE_BYTES_MAX as u64, BYTES), given value_bytes_max: ByteCount;
    /// Failure domain, such as a rack; a slot's replicas go to different zones
    "zone": flag(REPLICATION, "ZONE"), given zone: String;
    /// Share of the ring relative to other nodes
    "weight": flag(REPLICATION, "N").by_default("1").within(1..=100, "times the default share"),
        given weight: u16 = whole("shares, from 1 to 100, such as 2");

    /// Seconds allowed for transferring leadership after SIGTERM
    "drain": flag(PROCESS, "SECONDS").by_default("30").within(0..=3600, "seconds"),
        given drain: u64 = whole("seconds without a unit, from 0 to 3600, such as 30");
    /// Seconds before a dead node's replicas are recreated on other nodes
    "down-grace": flag(REBALANCING, "SECONDS").by_default("30").within(1..=3600, "seconds"),
        given down_grace: u64 = whole("seconds without a unit, from 1 to 3600, such as 30");
    /// Use no format or message that this release lacks (0.7.0), to allow a return
    "compatible-with": flag(PROCESS, "RELEASE"), given compatible_with: Release;
    /// Milliseconds that a command waits for the leader of its slot
    "leader-wait": flag(LIMITS, "MILLIS").by_default("5000").within(100..=10_000, "milliseconds"),
        given leader_wait: u64 = whole("milliseconds without a unit, 100 to 10000, such as 5000");
    /// Milliseconds after which a script is aborted; 0 disables scripts
    "script-time-max": flag(LIMITS, "MILLIS").by_default("2000").within(0..=60_000, "milliseconds"),
        given script_time_max: u64 =
            whole("milliseconds without a unit, up to 60000, such as 2000");
    /// Memory for a script's values, and for the reply to each of its calls
    "script-memory-max": flag(LIMITS, "BYTES").by_default("64mb").within(8 << 20..=2 << 30, BYTES)
        .stored(Memory), given script_memory_max: ByteCount,
        shard ScriptMemoryMax(ScriptMemoryLimit) in script_memory_limit;
    /// Maximum number of slots that the node migrates at once [default: 64 per shard]
    "move-slots-max": flag(REBALANCING, "N").within(1..=Slot::COUNT.into(), "slots"),
        given move_slots_max: u32 = whole("slots, from 1 to 16384, such as 64");
    // The minimum is one snapshot chunk.
    /// Bytes per second that rebalancing may send, such as 50m; 0 for no limit
    "move-bytes-per-second": flag(REBALANCING, "BYTES").by_default("0")
        .within(64 << 10..=1 << 40, BYTES).or_zero(), given move_bytes_per_second: ByteCount;
    // Below the minimum, a node could not transfer its slots within the default of `--drain`.
    /// Rebalancing steps per second per shard; 0 for no limit
    "move-steps-per-second": flag(REBALANCING, "N").by_default("4000")
        .within(1000..=1_000_000, "steps").or_zero(),
        given move_steps_per_second: u32 = whole("steps, such as 4000, or 0 for no limit");
    /// Maximum number of client connections
    "clients-max": flag(LIMITS, "N").by_default("10000").within(1..=1_000_000, "connections")
        .in_config(&["maxclients"]).stored(Integer(1, 1_000_000)).only_reported(),
        given clients_max: u32 = whole("connections, from 1 to 1000000, such as 10000"),
        shard ClientsMax(u32);
    /// Seconds after which an idle client is disconnected; 0 for never
    "timeout": flag(LIMITS, "SECONDS").by_default("0").within(0..=i32::MAX as u64, "seconds")
        .stored(Integer(0, i32::MAX.into())),
        given idle_seconds_max: u64 = whole("seconds without a unit, such as 300, or 0 for never"),
        shard IdleSecondsMax(u64) in idle_seconds_max;
    /// Unread bytes at which a client is disconnected, as in Redis: CLASS HARD SOFT SECONDS, for
    /// one or more classes
    "client-output-buffer-limit": flag(LIMITS, "LIMITS").stored(Text)
        .by_default("normal 0 0 0 replica 256mb 64mb 60 pubsub 32mb 8mb 60"),
        given output_limits: String = values::output_limits,
        shard OutputLimits(OutputLimits) in output_limits;
    /// off, error, warn, info, debug or trace
    "log-level": flag(PROCESS, "LEVEL").by_default("info").in_config(&["loglevel"])
        .stored(Choice(&["off", "error", "warn", "info", "debug", "trace"])),
        given log_level: LevelFilter = level;

    /// File with the token that the admin port requires; allows a non-loopback --admin; reloaded on
    /// SIGHUP
    "admin-token": flag(ADMIN, "FILE").omitted_if_unset(), given admin_token: PathBuf;
    /// File with a token that reads only /metrics and the discovery for Prometheus; allows a
    /// non-loopback --admin; reloaded on SIGHUP
    "monitoring-token": flag(ADMIN, "FILE").omitted_if_unset(), given monitoring_token: PathBuf;
    /// Persist the keys and the membership in this directory [default: piccolo-PORT, with the port
    /// of --peer]
    "data-dir": flag(DATA, "DIR").omitted_if_unset().in_config(&["dir"])
        .common("Directory for the keys [default: piccolo-PORT]"), given data_dir: PathBuf;
    /// When to fsync the WAL in --data-dir
    "sync": flag(DATA, "always|everysec|never").by_default("everysec").omitted_if_unset()
        .in_config(&["appendfsync"]).compared(1, &["always", "everysec", "never"]),
        given sync: SyncPolicy;
    /// Keep the keys off the disk: persist only members, users and settings in this directory
    "members-dir": flag(DATA, "DIR").omitted_if_unset(), given members_dir: PathBuf;
    /// File with the shared key that authenticates nodes to each other; reloaded on SIGHUP
    /// [default: a key derived from the password]
    "cluster-key": flag(ACCESS, "FILE").omitted_if_unset()
        .common("Shared key that authenticates nodes to each other"), given cluster_key: PathBuf;
    /// Password that clients must give with AUTH
    "requirepass": flag(ACCESS, "PASSWORD").secret("is set, and not shown").mutable(Text)
        .common("Password that clients must give"), given requirepass: String;
    /// Format of the log on standard error
    "log-format": flag(PROCESS, "text|json").by_default("text"), given log_format: LogFormat;

    /// Master name for Sentinel clients; may be repeated
    "sentinel-name": flag(CLIENTS, "NAME").by_default("mymaster"),
        given sentinel_names: Vec<String> = values::sentinel_name;
    /// Port that acts only as a Sentinel, at the address of --client [default: none]
    "sentinel-port": flag(CLIENTS, "PORT"), given sentinel_port: NonZeroU16 = values::port;
    /// Also listen for Redis clients on this Unix socket
    "unixsocket": flag(CLIENTS, "PATH").omitted_if_unset(), given unix_socket: PathBuf;
    /// Permissions of that socket, such as 770 [default: from the umask]
    "unixsocketperm": flag(CLIENTS, "OCTAL").omitted_if_unset(), given unix_socket_mode: SocketMode;
    /// Keyspace notifications to publish, as in Redis, such as Ex [default: none]
    "notify-keyspace-events": flag(CLIENTS, "LETTERS").stored(Text),
        given event_classes: EventClasses = values::event_classes;
    /// Atomic across slots: multi (any MULTI), all (also MGET, MSET, DEL and the like) or watch
    /// (MULTI only with WATCH)
    "atomicity": flag(CLIENTS, "SCOPE").by_default("multi")
        .stored(Choice(&["all", "multi", "watch"])).compared(3, &["all", "multi", "watch"]),
        given atomicity: Atomicity, shard Atomicity(Atomicity) in atomicity;
    /// Order of a pipeline across slots: acquire-release (around locks, pushes and scripts), strict
    /// (all commands) or slot (none)
    "pipeline-order": flag(CLIENTS, "ORDER").by_default("acquire-release")
        .stored(Choice(&["acquire-release", "strict", "slot"]))
        .compared(4, &["slot", "acquire-release", "strict"]),
        given pipeline_order: PipelineOrder, shard PipelineOrder(PipelineOrder) in pipeline_order;
    /// Let followers serve linearizable reads; a failed follower then delays writes for about 1 s
    "local-reads": flag(CLIENTS, "yes|no").by_default("no").stored(Choice(&["yes", "no"]))
        .always_stored().compared(5, &["no", "yes"]),
        given local_reads: Switch, shard LocalReads(Switch) in local_reads;

    /// File with the password, in place of --requirepass
    "requirepass-file": flag(ACCESS, "FILE"), given password_file: PathBuf;
    /// Second accepted password, during a rotation
    "requirepass-alternate": flag(ACCESS, "PASSWORD").secret("is set"),
        given alternate_password: String;
    /// While the default user has no password, yes denies clients of other machines, and no admits
    /// them [default: refuse to start if they could connect]
    "protected-mode": flag(ACCESS, "yes|no").by_default("no").omitted_if_unset()
        .mutable(Choice(&["yes", "no"])), given protected_mode: ProtectedMode,
        shard ProtectedMode(ProtectedMode) in protected_mode;
    /// Users for the whole cluster, in the format of Redis' ACL file
    "aclfile": flag(ACCESS, "FILE"), given acl_file: PathBuf;
    /// Load --aclfile whenever it changes
    "aclfile-watch": flag(ACCESS, "true|false").by_default("false"), given watches_acl_file: bool;

    /// Key prefixes that stay in one slot, or none
    "key-groups": flag(LOCATION, "PATTERNS").only_reported()
        .by_default("{bull:*}:,{bq:*}:,{dramatiq}:,{*queues:*}:"), given key_groups: KeyGroups;
    /// Databases that behave as one Redis, such as 0,1
    "single-slot-databases": flag(LOCATION, "NUMBERS").by_default("none").only_reported(),
        given single_slot_databases: SingleSlotDatabases;
    /// Bytes per second to compare with other replicas; 0 for off
    "scrub-bytes-per-second": flag(REBALANCING, "BYTES").by_default("256k"),
        given scrub_bytes_per_second: u64 = values::bytes;
    /// auto lets leaders gather on one node while that saves round trips; spread never does
    "leader-placement": flag(REBALANCING, "auto|spread").by_default("auto")
        .stored(Choice(&["auto", "spread"])), given leader_placement: LeaderPlacement,
        shard LeaderPlacement(LeaderPlacement) in leader_placement;
    /// For a new cluster: whether nodes share their slots in teams, or with all other nodes
    "placement": flag(REBALANCING, "teams|ring").by_default("teams")
        .stored(Choice(&["teams", "ring"])).always_stored().not_backed_up(),
        given placement: PlacementMode;

    /// Follow the replica count of this pod's set, and delay a stop until it is safe
    "stateful-set": flag(KUBERNETES, "NAME"), given stateful_set: String;
    /// Take --zone from this label of the pod's Kubernetes node
    "zone-label": flag(KUBERNETES, "LABEL"), given zone_label: String;
    /// Machine that runs this node; replicas prefer different ones [default: the pod's]
    "worker": flag(KUBERNETES, "NAME"), given worker: WorkerName = values::worker;
    /// Directory with the credentials for the Kubernetes API [default: the pod's]
    "service-account-dir": flag(KUBERNETES, "DIR")
        .by_default("/var/run/secrets/kubernetes.io/serviceaccount"),
        given service_account: PathBuf;

    /// PEM file with this node's certificate and its chain; turns TLS on for all TCP ports
    "tls-cert": flag(CERTIFICATES, "FILE"), given tls_cert: PathBuf;
    /// PEM file with the certificate's private key [default: --tls-cert]
    "tls-key": flag(CERTIFICATES, "FILE").hidden_variable(), given tls_key: PathBuf;
    /// PEM file with the authorities of nodes and clients [default: the system's, for nodes]
    "tls-ca": flag(CERTIFICATES, "FILE"), given tls_ca: PathBuf;
    /// PEM file with the key of an authority in --tls-ca, with which the node issues and renews its
    /// own certificate, in place of --tls-cert
    "tls-ca-key": flag(CERTIFICATES, "FILE").hidden_variable().omitted_if_unset(),
        given tls_ca_key: PathBuf;
    /// Names for that certificate, besides those of this machine and those that the node announces
    "tls-name": flag(CERTIFICATES, "NAME,..").omitted_if_unset(),
        given tls_names: Vec<String> = values::peer_name;
    /// Seconds for which that certificate is valid; it is renewed after a third
    "tls-lifetime": flag(CERTIFICATES, "SECONDS").by_default("7776000").omitted_if_unset()
        .within(10..=31_536_000, "seconds"),
        given tls_lifetime: u64 = whole("seconds without a unit, such as 7776000 for 90 days");
    /// allow and prefer also accept clear text; allow opens links in it
    "tls-mode": flag(TLS, "allow|prefer|require").by_default("require"), given tls_mode: Mode;
    /// Whether TLS clients need a certificate from --tls-ca
    "tls-auth-clients": flag(TLS, "no|optional|yes").by_default("no"),
        given tls_auth_clients: AuthClients;
    /// Log a client in as the user in its certificate's common name
    "tls-auth-clients-user": flag(TLS, "off|CN").by_default("off"),
        given tls_auth_clients_user: CertificateUser;
    /// Accept as nodes only certificates with one of these names, such as *.db.example.com
    "tls-peer-name": flag(TLS, "NAME,.."), given tls_peer_name: Vec<String> = values::peer_name;
    /// The TLS versions to allow [default: "TLSv1.2 TLSv1.3"]
    "tls-protocols": flag(TLS, "VERSIONS"), given tls_protocols: String;
    /// The suites of TLS 1.3 to allow, preferred first [default: all]
    "tls-ciphersuites": flag(TLS, "SUITE:.."), given tls_ciphersuites: String;
    /// The suites of TLS 1.2 to allow, as a cipher list of OpenSSL [default: all]
    "tls-ciphers": flag(TLS, "LIST"), given tls_ciphers: String;

    /// The channels that a new user may use
    "acl-pubsub-default": no_flag().stored(Choice(&["allchannels", "resetchannels"])),
        shard DefaultChannels(String);
    /// Maximum length of ACL LOG
    "acllog-max-len": no_flag().stored(Integer(0, 16_384)), shard AclLogEntriesMax(usize);
    /// The default share of false positives in a new Bloom filter
    "bf-error-rate": no_flag().stored(Text).always_stored(), shard BloomErrorRate(ErrorRate);
    /// The default capacity of a Bloom filter's next layer, over that of the last; 0 for no growth
    "bf-expansion-factor": no_flag().stored(Integer(0, 1 << 15)).always_stored(),
        shard BloomExpansion(u32);
    /// The default capacity of a new Bloom filter
    "bf-initial-size": no_flag().stored(Integer(1, 1 << 30)).always_stored(),
        shard BloomCapacity(u64);
    /// Milliseconds that a script runs before other clients get BUSY; 0 for never
    "busy-reply-threshold": no_flag().in_config(&["busy-reply-threshold", "lua-time-limit"])
        .stored(Integer(0, i64::MAX)), shard BusyReplyThreshold(u64);
    /// Seconds after which lists and metrics omit a retired member
    "hide-retired-after": no_flag().by_default("86400").stored(Integer(0, i64::MAX))
        .always_stored();
    /// Refuse the writes of clients
    "read-only": no_flag().by_default("no").stored(Choice(&["yes", "no"])).always_stored()
        .not_backed_up();
    /// The slow log's threshold for a turn, in microseconds; -1 disables the slow log
    "slowlog-log-slower-than": no_flag().stored(Integer(-1, i64::MAX)),
        shard SlowlogSlowerThan(i64);
    /// Maximum length of each shard's slow log
    "slowlog-max-len": no_flag().stored(Integer(0, 16_384)), shard SlowlogEntriesMax(usize);
    /// The most bytes in a batch that approximate trimming removes from a stream; 0 for no limit
    "stream-node-max-bytes": no_flag().by_default("4096").stored(Memory),
        shard StreamBatchBytesMax(usize) in stream_batch_bytes_max;
    /// The most entries in such a batch; 0 for no limit
    "stream-node-max-entries": no_flag().by_default("100").stored(Integer(0, i64::MAX)),
        shard StreamBatchEntriesMax(usize) in stream_batch_entries_max;
    /// The most keys that each shard tracks for its clients; 0 for no limit
    "tracking-table-max-keys": no_flag().by_default("250000").stored(Integer(0, i64::MAX)),
        shard TrackingKeysMax(usize) in tracking_keys_max;
    }};
}

macro_rules! rows {
    ($($(#[doc = $help:literal])+ $name:literal: $row:expr
        $(, given $given:ident: $Given:ty $(= $parser:expr)?)?
        $(, shard $Variant:ident($Type:ty) $(in $field:ident)?)?;
    )*) => {
        vec![$($row.named($name, concat!($($help),+))),*]
    };
}

/// The rows of the [table of settings](crate::settings_table).
pub fn rows() -> impl Iterator<Item = &'static Row> {
    static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| settings_table!(rows));
    ROWS.iter()
}

/// The row with this [name](Row::name).
pub fn row(name: &str) -> Option<&'static Row> {
    rows().find(|row| row.name == name)
}

/// The row with this name in CONFIG, in any case.
pub fn config_row(name: &str) -> Option<&'static Row> {
    rows().find(|row| row.config_names.iter().any(|it| it.eq_ignore_ascii_case(name)))
}

/// The CONFIG names of the settings that a backup has.
pub fn backed_up_names() -> impl Iterator<Item = &'static str> {
    let rows = rows().filter(|row| row.stored_name().is_some() || row.is_only_reported);
    rows.filter(|row| !row.is_not_backed_up).map(|row| row.config_names[0])
}

/// The CONFIG names of the settings that a restore can store.
pub fn restored_names() -> impl Iterator<Item = &'static str> {
    rows().filter(|row| !row.is_only_reported && !row.is_not_backed_up).filter_map(Row::stored_name)
}

fn flag(heading: &'static str, value_name: &'static str) -> Row {
    Row { heading, value_name, ..no_flag() }
}

fn no_flag() -> Row {
    Row::default()
}
