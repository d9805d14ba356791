//! The resolved and validated parameters of a benchmark run.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_client::{ClusterGuard, UNANSWERED_BYTES_MAX, UNANSWERED_MAX};

use crate::clock::SECOND;
use crate::keys::{KEY_DIGITS_DEFAULT, KeyDistribution, KeyFormatter, scramble};
use crate::mix::Op;
use crate::protocol::HandshakeSettings;
use crate::query;
use crate::series::SeriesOutput;
use crate::slot_map::{QUERY_TIMEOUT, SlotMap};
use crate::target::{ProtocolKind, Target};
use crate::thresholds::Thresholds;
use crate::values::ValueSizeRange;
use crate::workload::{TIMESTAMP_BYTES, Workload, WorkloadKind};

/// The parameters of one benchmark run: its target, clients, operations, keys, length and rate.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The first target.
    pub(crate) target: Target,
    /// Further nodes or gateways of the same store.
    pub(crate) other_targets: Vec<Target>,
    /// The password and the HTTP authority that each connection presents to the target.
    pub(crate) handshake: HandshakeSettings,
    /// The number of clients; in a cluster, each has a connection to every node.
    pub(crate) client_count: usize,
    /// Maximum requests in flight per client.
    pub(crate) pipeline_depth: u32,
    pub(crate) thread_count: usize,
    pub(crate) workload: Workload,
    pub(crate) key_count: u64,
    pub(crate) key_prefix: Option<String>,
    pub(crate) key_size: Option<usize>,
    pub(crate) key_distribution: KeyDistribution,
    pub(crate) value_size: ValueSizeRange,
    /// The TTL of written keys in seconds; 0 for none.
    pub(crate) ttl_seconds: u32,
    pub(crate) seed: u64,
    pub(crate) run_length: RunLength,
    /// Nanoseconds before the measurement window.
    pub(crate) warmup_nanos: u64,
    /// Requests per second of an open loop. `None` is a closed loop: a client sends after an
    /// answer.
    pub(crate) requests_per_second: Option<u64>,
    /// Processes whose CPU is the server's.
    pub(crate) server_pids: Vec<u32>,
    /// A run that would otherwise wait forever stops after this many nanoseconds without an answer.
    pub(crate) answer_timeout_nanos: u64,
    pub(crate) series: SeriesOutput,
    /// A client reconnects after so many requests.
    pub(crate) requests_per_connection: Option<u64>,
    /// Whether the report shows the joins, leaves and crashes of the cluster.
    pub(crate) watches_cluster: bool,
    pub(crate) thresholds: Thresholds,
}

/// The length of the measurement window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunLength {
    /// The measurement lasts this many nanoseconds.
    Time(u64),
    /// The measurement lasts for this many requests, over all workers.
    Requests(u64),
}

impl Plan {
    pub(crate) fn targets(&self) -> impl Iterator<Item = &Target> {
        std::iter::once(&self.target).chain(&self.other_targets)
    }

    /// The targets, separated by spaces.
    pub(crate) fn target_names(&self) -> String {
        self.targets().map(Target::to_string).collect::<Vec<_>>().join(" ")
    }

    /// Whether requests are sent on a schedule, regardless of replies.
    pub(crate) fn is_open_loop(&self) -> bool {
        self.requests_per_second.is_some() || matches!(self.workload.kind, WorkloadKind::Replay(_))
    }

    /// The plan for a later run of one command. With the same seed, that run would find the keys
    /// that the first has written.
    pub(crate) fn for_round(&self, round: u64) -> Self {
        let offset = if round == 0 { 0 } else { scramble(round) % 1_000_000_000_000 };
        Self { seed: self.seed.wrapping_add(offset), ..self.clone() }
    }

    /// Checks what can be checked before anything is sent.
    ///
    /// # Errors
    ///
    /// Says which option to change.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.check_messaging()?;
        let key_bytes = self.key_formatters()?[0].render(0).len();
        if self.thread_count > self.client_count {
            return Err(format!(
                "{} threads for {} connections: -c must be at least -t",
                self.thread_count, self.client_count
            ));
        }
        let in_flight = self.client_count * self.pipeline_depth as usize;
        if in_flight > IN_FLIGHT_MAX {
            return Err(format!("-c times -P is {in_flight}; the limit is {IN_FLIGHT_MAX}"));
        }
        check_in_flight_limits(
            &self.target,
            self.pipeline_depth,
            key_bytes + self.value_size.bytes_max,
        )
    }

    /// Checks that the target's protocol can carry the workload.
    pub(crate) fn check_protocol(&self) -> Result<(), String> {
        let target = &self.target;
        let differs = |it: &&Target| (it.protocol, it.is_tls) != (target.protocol, target.is_tls);
        if let Some(other) = self.other_targets.iter().find(differs) {
            return Err(format!(
                "{target} and {other} differ in their protocol: use one for all targets, \
                 or `loadgen compare`"
            ));
        }
        if !target.protocol.is_resp()
            && !matches!(self.workload.kind, WorkloadKind::KeyValue(_) | WorkloadKind::LookAside)
        {
            return Err(format!("--command and --workload need RESP: use --ratio for {target}"));
        }
        let is_url_safe = |letter: char| letter.is_ascii_alphanumeric() || ":._-".contains(letter);
        let prefix = self.key_prefix.as_deref().unwrap_or_default();
        if target.protocol == ProtocolKind::Http && !prefix.chars().all(is_url_safe) {
            return Err("for HTTP, use only letters, digits and :._- in --key-prefix".to_owned());
        }
        Ok(())
    }

    fn check_messaging(&self) -> Result<(), String> {
        let Some(messaging) = self.workload.messaging() else { return Ok(()) };
        // Producers at full speed would only measure how long the backlog has become.
        if self.requests_per_second.is_none() {
            return Err("queue and pubsub need --rate; `loadgen sweep` finds the highest".into());
        }
        if self.value_size.bytes_min < TIMESTAMP_BYTES {
            return Err(format!("--value-size must be at least {TIMESTAMP_BYTES} for a timestamp"));
        }
        if self.key_count.saturating_mul(messaging.consumers_per_key) > CONSUMERS_MAX {
            return Err(format!("--keys times --consumers must be at most {CONSUMERS_MAX}"));
        }
        Ok(())
    }

    /// The key formats for values and for counters.
    pub(crate) fn key_formatters(&self) -> Result<[KeyFormatter; 2], String> {
        // Documents need their own keys: JSON.SET fails on a string.
        let is_json = matches!(self.workload.kind, WorkloadKind::Json(_));
        let prefix = self.key_prefix.as_deref().unwrap_or(if is_json { "doc:" } else { "key:" });
        let size = self.key_size.unwrap_or(prefix.len() + KEY_DIGITS_DEFAULT);
        let has_counters = match &self.workload.kind {
            WorkloadKind::KeyValue(mix) => mix.weight_of(Op::Increment) > 0,
            _ => false,
        };
        // Counters need their own keys: INCR fails on any other value.
        let counter_prefix = match self.key_prefix {
            _ if !has_counters => prefix,
            Some(_) => &format!("{prefix}c"),
            None => "ctr:",
        };
        let counters = KeyFormatter::new(counter_prefix, size, self.key_count)?;
        Ok([KeyFormatter::new(prefix, size, self.key_count)?, counters])
    }

    /// Sends one command before the run, and returns its undecoded reply.
    pub(crate) fn query(&self, node: SocketAddr, args: &[&[u8]]) -> Result<Vec<u8>, String> {
        query::call(node, &self.handshake, args, Duration::from_nanos(self.answer_timeout_nanos))
    }

    /// Fails unless `address` accepts a connection and its login.
    pub(crate) fn check_reachable(&self, address: SocketAddr) -> Result<(), String> {
        let timeout = Duration::from_nanos(self.answer_timeout_nanos);
        query::Connection::to(address, &self.handshake, timeout).map(drop).map_err(|error| {
            format!("cannot connect to {address}: {error}; is the target running there?")
        })
    }

    /// Keeps a run that discovers addresses in the cluster at `addresses`, or in its replacement.
    pub(crate) fn with_guard(&self, addresses: &[SocketAddr]) -> Self {
        let mut plan = self.clone();
        if self.target.protocol == ProtocolKind::RespCluster
            && !addresses.iter().any(|it| query::hides_cluster(*it, &self.handshake, QUERY_TIMEOUT))
        {
            let addresses = addresses.iter().map(ToString::to_string).collect();
            plan.handshake.guard = Some(ClusterGuard::new(addresses, None));
        }
        plan
    }

    /// The slot map. Only a cluster target is queried for it.
    pub(crate) fn load_slot_map(&self, addresses: &[SocketAddr]) -> Result<SlotMap, String> {
        match self.target.protocol {
            ProtocolKind::RespCluster => SlotMap::query_any(addresses, &self.handshake),
            _ => Ok(SlotMap::with_first_node_as_leader(addresses.to_vec())),
        }
    }
}

/// Checks that `pipeline` requests of `bytes` each are within a node's in-flight limits for one
/// native connection.
pub(crate) fn check_in_flight_limits(
    target: &Target,
    pipeline: u32,
    bytes: usize,
) -> Result<(), String> {
    let pipeline = pipeline as usize;
    let fits = pipeline <= UNANSWERED_MAX && pipeline * bytes <= UNANSWERED_BYTES_MAX;
    if target.protocol != ProtocolKind::Native || pipeline == 1 || fits {
        return Ok(());
    }
    Err(format!(
        "a capnp connection allows {UNANSWERED_MAX} requests or {UNANSWERED_BYTES_MAX} bytes in \
         flight: lower -P {pipeline} or --value-size"
    ))
}

/// Maximum consumers in total; each has a connection.
const CONSUMERS_MAX: u64 = 10_000;
/// Maximum requests in flight in total; each takes 32 bytes of bookkeeping.
const IN_FLIGHT_MAX: usize = 4 << 20;
/// Nanoseconds without any answer after which a run stops waiting.
pub(crate) const ANSWER_TIMEOUT_NANOS: u64 = 10 * SECOND;
