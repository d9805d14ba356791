//! The service that clients get: whether a node can serve them, and which commands fail.

use piccolo_text::plural::{abridged, count_phrase, join_names};
use serde::{Deserialize, Serialize};

use crate::forecast::SPREADING_ADVICE;
use crate::verdict::{Finding, Grade, Verdict};

/// The path of the probe that returns 200 while the node can serve clients.
pub const SERVING_PROBE_PATH: &str = "/servez";

const READ_ONLY: &str =
    "the cluster is read-only, and refuses writes until `piccolo config set read-only no`";

/// Why clients should use another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// The node replays its WAL.
    Replaying,
    /// It is in no cluster.
    NoCluster,
    /// It is leaving or stopping.
    Leaving,
    /// One of its shards does not run.
    Stalled,
    /// Most slots take no writes through it.
    Slots,
    /// Its users may be outdated, so it admits no commands.
    Users,
    /// It does not reach some slots, while another node serves all.
    Links,
}

impl Unavailable {
    /// The reason in words.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replaying => "this node is replaying its WAL",
            Self::NoCluster => "this node has found no cluster yet",
            Self::Leaving => "this node is leaving or stopping",
            Self::Stalled => "a shard has not run for seconds: see `SLOWLOG GET` and the load",
            Self::Slots => "most slots take no writes through this node: see `piccolo status`",
            Self::Users => "this node cannot confirm its users with a majority of their voters",
            Self::Links => "this node cannot reach slots that others serve: see `piccolo status`",
        }
    }
}

/// What the counts of led slots do not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceStatus {
    /// Slots whose writes fail because no node can hold a second replica.
    pub slots_read_only: u32,
    /// While writes fail with `OOM`: the full nodes, or if none is known, those that refuse them.
    pub out_of_memory: Vec<String>,
    /// A majority of disks has just returned, so the counts of slots without a quorum are stale.
    pub is_electing: bool,
    /// Slots whose leaders have for seconds not served them, or been out of this node's reach.
    pub slots_unreadable: u32,
    /// Readable slots whose writes fail because of disk faults.
    pub slots_lacking_disks: u32,
    /// The node admits no commands, because its users may be outdated.
    pub are_users_unconfirmed: bool,
    /// The members that vote on changes of users; empty unless the cluster has users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub user_voters: Vec<String>,
    /// While the users are unconfirmed: the absent members that must return or be removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users_await: Vec<String>,
    /// Slots await a migration or a replica, and none has made progress for 15 s.
    pub are_moves_stalled: bool,
    /// The limits that clients of this node have reached within about a minute.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_limit_warnings: Vec<String>,
    /// The setting `read-only` is on.
    pub is_read_only: bool,
    /// The live members of releases before 0.7.0, whose links the node refuses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignoring_teams: Vec<String>,
    /// A new node accepts no replica until an absent member's grace period ends.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_grace_period: bool,
    /// The members that have found in the last 10 minutes that acknowledged writes may be lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_writes: Vec<String>,
}

impl Verdict {
    /// Adds failing writes as the first `Degraded` findings. During the elections after an outage,
    /// replaces the advice to start more nodes. A client at a limit does not lower the grade.
    /// Advises no further node for a lack of memory unless `nodes_help`.
    pub(crate) fn with_service(mut self, service: &ServiceStatus, nodes_help: bool) -> Self {
        let outages = self.findings.partition_point(|finding| finding.state == Grade::Down);
        if service.is_electing && outages > 0 {
            self.findings[0].text = "some slots are not served yet: a majority of the disks is \
                                     back, so wait up to about 15 s"
                .into();
        }
        let read_only = (service.slots_read_only > 0).then(|| {
            let slots = count_phrase(service.slots_read_only as usize, "slot", "slots");
            format!("writes to {slots} fail for lack of a second replica: start or add a node")
        });
        let out_of_memory = (!service.out_of_memory.is_empty()).then(|| {
            let names = join_names(&abridged(&service.out_of_memory));
            let advice = if nodes_help {
                "raise --max-memory there, add nodes if \"capacity\" advises it, delete keys, or \
                 give every node --evict allkeys-lru; `piccolo config set` overrides these flags \
                 with maxmemory and maxmemory-policy"
            } else {
                &format!("more nodes will not help, so delete keys, {SPREADING_ADVICE}")
            };
            format!("writes fail with OOM at {names}: {advice}")
        });
        let ignored_teams = (!service.ignoring_teams.is_empty()).then(|| {
            format!(
                "slots cannot migrate to or from {}, since releases before 0.7.0 are refused: stop \
                 each such node, or restart it with 0.7.0 or later and without --compatible-with",
                join_names(&abridged(&service.ignoring_teams))
            )
        });
        for text in [ignored_teams, out_of_memory, read_only].into_iter().flatten() {
            self.findings.insert(outages, Finding { state: Grade::Degraded, text });
            self.state = self.state.max(Grade::Degraded);
        }
        let lost_writes = (!service.lost_writes.is_empty()).then(|| {
            format!(
                "acknowledged writes may have been lost in the last 10 minutes: search the log of \
                 {} for DATA LOST",
                join_names(&abridged(&service.lost_writes))
            )
        });
        // A rolling restart waits for `OK` after each node, also in maintenance or after a loss.
        let faults = self.findings.partition_point(|finding| finding.state > Grade::Ok);
        for text in service.is_read_only.then(|| READ_ONLY.into()).into_iter().chain(lost_writes) {
            self.findings.insert(faults, Finding { state: Grade::Ok, text });
        }
        let warnings = service.client_limit_warnings.iter().cloned();
        self.findings.extend(warnings.map(|text| Finding { state: Grade::Ok, text }));
        self
    }
}
