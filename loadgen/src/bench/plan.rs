//! The resolved and validated parameters of a benchmark run.

use std::net::SocketAddr;

use piccolo_client::{UNANSWERED_BYTES_MAX, UNANSWERED_MAX};

use crate::clock::SECOND;
use crate::keys::{KeyDistribution, KeyFormatter};
use crate::mix::{Op, OperationMix};
use crate::protocol::HandshakeSettings;
use crate::slot_map::SlotMap;
use crate::target::{ProtocolKind, Target};
use crate::values::ValueSizeRange;

/// The parameters of one benchmark run: its target, clients, operations, keys, length and rate.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) target: Target,
    /// The password and the HTTP authority that each connection presents to the target.
    pub(crate) handshake: HandshakeSettings,
    /// The number of clients; in a cluster, each has a connection to every node.
    pub(crate) client_count: usize,
    /// Maximum requests in flight per client.
    pub(crate) pipeline_depth: u32,
    pub(crate) thread_count: usize,
    /// The weights of get, set, incr and del among the requests.
    pub(crate) mix: OperationMix,
    pub(crate) key_count: u64,
    pub(crate) key_size: usize,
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
    /// Checks what can be checked before anything is sent.
    ///
    /// # Errors
    ///
    /// Says which option to change.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.key_formatters()?;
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
            self.key_size + self.value_size.bytes_max,
        )
    }

    /// The key formats for values and for counters.
    pub(crate) fn key_formatters(&self) -> Result<[KeyFormatter; 2], String> {
        let text = |prefix| KeyFormatter::new(prefix, self.key_size, self.key_count);
        // Counters need their own keys: INCR fails on any other value.
        let counter = if self.mix.has(Op::Increment) { text("ctr:")? } else { text("key:")? };
        Ok([text("key:")?, counter])
    }

    /// The slot map. Only a cluster target is queried for it.
    pub(crate) fn load_slot_map(&self, address: SocketAddr) -> Result<SlotMap, String> {
        match self.target.protocol {
            ProtocolKind::RespCluster => SlotMap::query(address, &self.handshake),
            _ => Ok(SlotMap::with_first_node_as_leader(vec![address])),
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

/// Maximum requests in flight in total; each takes 32 bytes of bookkeeping.
const IN_FLIGHT_MAX: usize = 4 << 20;
/// Nanoseconds without any answer after which a run stops waiting.
pub(crate) const ANSWER_TIMEOUT_NANOS: u64 = 10 * SECOND;
