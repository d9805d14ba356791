//! Grades a cluster as OK, DEGRADED or DOWN, with advice. `status`, the page and metrics share it.

mod cache;
mod members;
mod outage;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use piccolo_schema::ids::Slot;
use piccolo_text::plural::{abridged, count_phrase, join_names, names_phrase};
use piccolo_text::shell::quoted;
use serde::Serialize;

use crate::cache::CacheStatus;
use crate::changes::{Changes, DetailedMember};
use crate::clock::WrongClock;
use crate::forecast::SPREADING_ADVICE;
use crate::health::ClusterReply;
use crate::shortage::PLACEMENT_PERCENT_MAX;
use crate::slow_node::{SlowCause, SlowNode};
use crate::status::{DiskState, LinkDown, MemberState, MemberStatus, NodeHealth, WholeDatabase};
use outage::outage_finding;

/// Maximum slots lacking a replica that migrations can explain. A lost node affects far more.
const SLOTS_EXCUSED_BY_MIGRATION_MAX: u32 = 128;

/// A lost node affects this many times the slots that stale counts of a rebalancing may explain.
const LOST_NODE_TO_STALE_COUNT_RATIO: usize = 4;

/// Maximum number of links that one finding names.
const LINKS_PER_FINDING_MAX: usize = 8;

/// Maximum number of findings of one kind, and of commands in one finding.
const REPETITIONS_MAX: usize = 3;

/// What a user of Redis would not expect of two replicas: one of them is no majority.
pub const TWO_REPLICAS_WARNING: &str = "two replicas have no failover: after a crash, slots fail \
    until that node returns or is removed; use 3 replicas, or --cache for a cache";

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Grade {
    /// No action is needed.
    Ok,
    /// Every key can be read, if only after a failover, but a node, a replica, memory or a disk is
    /// lacking.
    Degraded,
    /// Some keys, or all, cannot be read.
    Down,
}

impl Grade {
    fn finding(self, text: impl Into<String>) -> Finding {
        Finding { state: self, text: text.into() }
    }
}

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its severity.
    pub state: Grade,
    /// What it is, and what to do about it.
    pub text: String,
}

/// The reply of `GET /v1/cluster/health`: the cluster's grade, and the findings behind it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The severity of the worst finding.
    pub state: Grade,
    /// The findings, most urgent first.
    pub findings: Vec<Finding>,
}

/// What one node knows about its cluster: the input of the findings.
struct Situation<'a> {
    cluster: &'a ClusterReply,
    /// All members, in the states on which advice is based.
    detailed: Vec<DetailedMember>,
    /// The same without those that nothing waits for.
    members: Vec<MemberStatus>,
    cache: Option<&'a CacheStatus>,
    changes: Changes,
    nodes_help: bool,
}

impl ClusterReply {
    /// Grades the cluster by everything that the node has observed.
    pub fn verdict(&self, members: &[DetailedMember]) -> Verdict {
        let situation = Situation::new(self, members);
        situation
            .verdict()
            .with_service(&self.service, situation.nodes_help)
            .with_refused_nodes(&self.refused_nodes)
            .with_differences(&self.differences, &self.nodes)
            .with_slow_nodes(&self.slow_disks)
            .with_slow_nodes(&self.slow_nodes)
            .with_wrong_clocks(&self.wrong_clocks)
            .with_replica_warning(self.copies)
            .with_warnings(&self.warnings)
    }
}

impl<'a> Situation<'a> {
    fn new(cluster: &'a ClusterReply, members: &[DetailedMember]) -> Self {
        let effective = |it: &DetailedMember| DetailedMember {
            status: with_effective_state(cluster, &it.status),
            details: it.details,
        };
        let detailed: Vec<_> = members.iter().map(effective).collect();
        let counted = detailed.iter().filter(|it| !it.status.lapsed && !it.details.retired);
        Self {
            cluster,
            members: counted.map(|it| it.status.clone()).collect(),
            detailed,
            cache: cluster.cache.as_ref().filter(|_| cluster.cluster.is_some()),
            changes: cluster.changes(),
            nodes_help: cluster.growth.as_ref().is_none_or(|growth| growth.nodes > 0),
        }
    }

    fn verdict(&self) -> Verdict {
        let Self { cluster, members, .. } = self;
        let ClusterReply { service, shortage, .. } = cluster;
        let has_lasted = self.changes.has_outage_lasted || service.slots_unreadable > 0;
        let outage = (self.cache)
            .and_then(|cache| cache::outage_finding(cache, cluster, members))
            .or_else(|| outage_finding(cluster, members, has_lasted));
        // Without service no node is ready, so readiness is worth showing only during WAL replay.
        let is_readiness_implied = outage.is_some() && !cluster.nodes.iter().any(|it| it.loading);
        let is_down =
            outage.is_some() && !self.changes.is_starting && (has_lasted || !self.can_fail_over());
        let outage = outage.map(|it| if is_down { it } else { self.failover_finding() });
        let mut findings = Vec::from_iter(outage);
        findings.extend(self.node_fault_findings());
        findings.extend(match self.cache {
            Some(cache) => self.cache_findings(cache),
            None => self.absent_member_findings(is_down),
        });
        let replicas = self.replicas_finding();
        let lacks_replicas = replicas.as_ref().is_some_and(|it| it.state > Grade::Ok);
        let changes = if is_down { Vec::new() } else { self.change_findings(lacks_replicas) };
        let is_changing = !changes.is_empty();
        findings.extend(changes);
        findings.extend(first_few(
            cluster.nodes.iter().filter_map(|node| memory_finding(node, self.nodes_help)),
            "are low on memory",
        ));
        let caches = cluster.nodes.iter().filter(|node| node.evicts);
        findings
            .extend(caches.flat_map(|node| &node.databases).filter_map(database_capacity_finding));
        findings.extend(replicas);
        let advice = shortage.memory_advice().into_iter().chain(shortage.zone_advice());
        findings.extend(advice.map(|text| Grade::Degraded.finding(text)));
        if !is_readiness_implied {
            findings.extend(self.readiness_findings(is_changing));
        }
        findings.extend(self.former_member_findings());
        if cluster.moves.paused {
            findings.push(Grade::Ok.finding("rebalancing is paused until `piccolo moves resume`"));
        } else if service.are_moves_stalled && cluster.slots_short_of_copies == 0 {
            let advice = fault_advice(cluster);
            findings.push(Grade::Ok.finding(format!("rebalancing makes no progress: {advice}")));
        }
        Verdict::from_findings(findings)
    }

    /// Whether the slots that are not served can be expected back within seconds.
    fn can_fail_over(&self) -> bool {
        let cluster = self.cluster;
        let lacks_quorum = match self.cache {
            Some(cache) => !cache.awaited.is_empty(),
            None => cluster.copies == 1 || cluster.slots_without_majority > 0,
        };
        // A node that has just restarted also counts slots without a quorum, until its links open.
        (!lacks_quorum || unresponsive_member_names(&self.members).is_empty())
            && cluster.cluster.is_some()
            && cluster.links_down.is_empty()
            && !cluster.service.are_users_unconfirmed
            && !cluster.nodes.iter().all(|node| node.loading)
    }

    /// The findings for the disks, links, shards and flags of running nodes.
    fn node_fault_findings(&self) -> Vec<Finding> {
        let cluster = self.cluster;
        let mut findings = Vec::from_iter(refused_writes_finding(cluster));
        findings.extend(describe_down_links(cluster).map(|text| Grade::Degraded.finding(text)));
        findings.extend(seed_in_other_cluster_finding(cluster));
        findings.extend(first_few(
            cluster.nodes.iter().filter_map(disk_finding),
            "have a disk fault or replay their WAL",
        ));
        findings.extend(first_few(
            cluster.nodes.iter().filter_map(stalled_shard_finding),
            "have a stalled shard",
        ));
        findings.extend(mixed_persistence_finding(cluster));
        findings
    }

    /// The members that respond, including those that have not reported yet.
    fn running_nodes(&self) -> usize {
        let running = self.members.iter().filter(|member| !member.state.is_silent());
        running.count().max(self.cluster.nodes.len())
    }

    /// The finding for slots with too few live replicas, with the likely cause: `Degraded`, or none
    /// if migrations explain it. A node that neither expects nor remembers other members only gets
    /// an `Ok` note, if it has no data directory.
    fn replicas_finding(&self) -> Option<Finding> {
        let Self { cluster, members, .. } = self;
        let (count, replicas) = (cluster.slots_short_of_copies, cluster.copies);
        if count == 0 {
            return None;
        }
        if members.len() == 1 && cluster.founding.is_none() {
            let text = "a single node without --data-dir: its keys are lost when it exits";
            return cluster.disk.is_none().then(|| Grade::Ok.finding(text));
        }
        (!self.migrations_explain_replica_gap()).then(|| {
            let (slots, why) = (format_n_slots_have(count), self.explain_replica_gap());
            Grade::Degraded.finding(format!(
                "{slots} fewer live replicas than the {replicas} configured: {why}"
            ))
        })
    }

    fn explain_replica_gap(&self) -> String {
        let Self { cluster, members, .. } = self;
        let (replicas, is_stalled) = (cluster.copies as usize, cluster.service.are_moves_stalled);
        let stopped = MemberState::Stopped.names_of_members_in_state(members);
        let absent_members = unresponsive_member_names(members);
        let is_awaiting_members = !absent_members.is_empty()
            && (cluster.moves.total.slots_left == 0 || cluster.moves.paused)
            && !has_disk_fault(cluster);
        let awaits_grace_period =
            cluster.service.awaits_grace_period && cluster.moves.total.slots_done == 0;
        match self.running_nodes() {
            _ if !cluster.links_down.is_empty() && absent_members.is_empty() => {
                "the other replicas catch up once the links are repaired".into()
            }
            _ if cluster.nodes.iter().any(|node| node.loading) && absent_members.is_empty() => {
                "more are created once the WAL is replayed".into()
            }
            nodes if nodes + stopped.len() < replicas => {
                let is_lasting = absent_members.is_empty() && !self.changes.is_starting;
                let advice = if is_lasting { "; add a node, or lower --replicas" } else { "" };
                format!("only {} available{advice}", count_phrase(nodes, "node is", "nodes are"))
            }
            nodes if nodes < replicas => {
                format!(
                    "more are created once {} back, or others join",
                    names_phrase(&abridged(&stopped), "is", "are")
                )
            }
            _ if cluster.moves.total.slots_left > 0 && !is_stalled && !awaits_grace_period => {
                "more are being created".into()
            }
            _ if !cluster.shortage.is_empty() => {
                "the cluster lacks memory or a zone for more".into()
            }
            _ if is_stalled && !is_awaiting_members => {
                format!("their repair makes no progress; {}", fault_advice(cluster))
            }
            _ if absent_members.is_empty() && has_disk_fault(cluster) => fault_advice(cluster),
            _ if absent_members.is_empty() => "a node has just come or gone".into(),
            // Replicas are not recreated elsewhere during a restart.
            _ => {
                let subject = names_phrase(&abridged(&absent_members), "is", "are");
                format!("more are created once {subject} back, or after --down-grace")
            }
        }
    }

    /// Whether the slots short of replicas are few enough to be those that migrate, which should
    /// not raise an alert. After a member's absence, an incomplete replica is never excused.
    fn migrations_explain_replica_gap(&self) -> bool {
        let cluster = self.cluster;
        let (short, nodes) = (cluster.slots_short_of_copies, cluster.nodes.len());
        let under_way = cluster.moves.total.slots_left.min(SLOTS_EXCUSED_BY_MIGRATION_MAX);
        let are_followers_late =
            short <= under_way && cluster.nodes.iter().all(|it| it.slots_under_replicated == 0);
        let replicas = usize::from(Slot::COUNT) * cluster.copies as usize;
        let are_counts_stale = self.changes.is_only_rebalancing
            && short as usize * nodes * LOST_NODE_TO_STALE_COUNT_RATIO <= replicas;
        nodes >= cluster.copies as usize
            && !cluster.service.are_moves_stalled
            && (are_followers_late || are_counts_stale)
    }
}

impl Verdict {
    /// Adds a finding for each wrong clock.
    #[must_use]
    pub fn with_wrong_clocks(mut self, clocks: &[WrongClock]) -> Self {
        let findings = clocks.iter().map(|clock| Grade::Degraded.finding(clock.to_string()));
        self.findings.extend(first_few(findings, "have a wrong clock"));
        Self::from_findings(self.findings)
    }

    /// Adds a finding for each slow node. One that is recovering needs no action.
    #[must_use]
    pub fn with_slow_nodes(mut self, nodes: &[SlowNode]) -> Self {
        for node in nodes {
            let grade =
                if node.cause == SlowCause::Recovering { Grade::Ok } else { Grade::Degraded };
            self.findings.push(grade.finding(node.to_string()));
        }
        Self::from_findings(self.findings)
    }

    /// Puts the warning of two replicas first, unless there is a fault to attend to.
    fn with_replica_warning(mut self, replicas: u32) -> Self {
        if replicas == 2 && self.state == Grade::Ok {
            self.findings.insert(0, Grade::Ok.finding(TWO_REPLICAS_WARNING));
        }
        self
    }

    /// Puts the warnings before the other findings that need no action. They do not lower the
    /// grade, because the rolling restart that ends one waits for OK after each node.
    fn with_warnings(mut self, warnings: &[String]) -> Self {
        self.findings.splice(0..0, warnings.iter().map(|text| Grade::Ok.finding(text)));
        Self::from_findings(self.findings)
    }

    pub(crate) fn from_findings(mut findings: Vec<Finding>) -> Self {
        findings.sort_by_key(|finding| Reverse(finding.state));
        Self { state: findings.first().map_or(Grade::Ok, |worst| worst.state), findings }
    }
}

/// Replaces the end of a long list of `Degraded` findings, one for each node, with a count.
pub(crate) fn first_few(findings: impl Iterator<Item = Finding>, predicate: &str) -> Vec<Finding> {
    let mut findings: Vec<_> = findings.collect();
    if findings.len() > REPETITIONS_MAX {
        let omitted = findings.drain(REPETITIONS_MAX - 1..).count();
        findings.push(Grade::Degraded.finding(format!("{omitted} more nodes {predicate}")));
    }
    findings
}

pub(crate) fn format_n_slots_have(count: u32) -> String {
    count_phrase(count as usize, "slot has", "slots have")
}

fn unserved_slot_count(cluster: &ClusterReply) -> u32 {
    u32::from(Slot::COUNT) - cluster.slots_served()
}

/// A `Degraded` finding if leaders refuse writes because of disk faults.
fn refused_writes_finding(cluster: &ClusterReply) -> Option<Finding> {
    let service = &cluster.service;
    (service.slots_lacking_disks > 0).then(|| {
        let slots = count_phrase(service.slots_lacking_disks as usize, "slot", "slots");
        Grade::Degraded.finding(format!("writes to {slots} fail: {}", fault_advice(cluster)))
    })
}

/// Advice that names the failing disks, links and shards. Their own findings give the details.
fn fault_advice(cluster: &ClusterReply) -> String {
    let nodes = cluster.nodes.iter().filter(|node| node.disk_trouble.is_some());
    let disks = nodes.map(|node| format!("the disk of {}", node.name));
    let ends = cluster.links_down.iter().map(|it| ((&it.from).min(&it.to), (&it.from).max(&it.to)));
    let links = ends.collect::<BTreeSet<_>>().into_iter();
    let links = links.map(|(one, other)| format!("the link from {one} to {other}"));
    let stalled = cluster.nodes.iter().filter(|node| node.stalled);
    let shards = stalled.map(|node| format!("the stalled shard of {}", node.name));
    let faults: Vec<String> = disks.chain(links).chain(shards).collect();
    if faults.is_empty() {
        return "see the nodes' logs".to_owned();
    }
    format!("check {}", join_names(&abridged(&faults)))
}

fn has_disk_fault(cluster: &ClusterReply) -> bool {
    cluster.nodes.iter().any(|node| node.disk_trouble.is_some())
}

/// The names of the members that do not respond, but may come back.
fn unresponsive_member_names(members: &[MemberStatus]) -> Vec<String> {
    let states = [MemberState::Dead, MemberState::Suspect, MemberState::Stopped];
    states.map(|state| state.names_of_members_in_state(members)).concat()
}

fn count_members_not_left(members: &[MemberStatus]) -> usize {
    members.iter().filter(|member| member.state != MemberState::Left).count()
}

/// Returns `member` with the state on which advice is based. A member behind a link that is down is
/// running, whatever gossip says, and must not be restarted or removed. Otherwise a member that
/// this node cannot reach is suspect, even before gossip agrees.
fn with_effective_state(cluster: &ClusterReply, member: &MemberStatus) -> MemberStatus {
    let ends = [&cluster.seen_by, &member.name];
    let is_between = |link: &LinkDown| ends.contains(&&link.from) && ends.contains(&&link.to);
    let is_unlinked = cluster.links_down.iter().any(is_between);
    let state = match member.state {
        MemberState::Suspect | MemberState::Dead if is_unlinked => MemberState::Alive,
        _ if !is_unlinked && cluster.unreachable.contains(&member.name) => MemberState::Suspect,
        state => state,
    };
    MemberStatus { state, ..member.clone() }
}

/// The links that are down, and what to do; none if all are up.
fn describe_down_links(cluster: &ClusterReply) -> Option<String> {
    let links = &cluster.links_down;
    let mut named: Vec<String> =
        links.iter().take(LINKS_PER_FINDING_MAX).map(describe_link).collect();
    named.extend(
        (links.len() > LINKS_PER_FINDING_MAX)
            .then(|| format!("{} more", links.len() - LINKS_PER_FINDING_MAX)),
    );
    let subject = if links.len() == 1 { "a link is" } else { "links are" };
    (!links.is_empty()).then(|| {
        format!(
            "{subject} down between running nodes: {}; allow TCP and UDP between their peer \
             addresses, and check the MTU",
            named.join(", ")
        )
    })
}

fn describe_link(link: &LinkDown) -> String {
    let protocols = match (link.tcp, link.udp) {
        (true, true) => "TCP and UDP",
        (true, false) => "TCP",
        (false, _) => "UDP",
    };
    format!("{} to {} ({protocols})", link.from, link.to)
}

/// A `Degraded` finding if an address in the node's `--join` belongs to another cluster.
fn seed_in_other_cluster_finding(cluster: &ClusterReply) -> Option<Finding> {
    let (name, seed) = (&cluster.seen_by, cluster.foreign_seed.as_ref()?);
    Some(Grade::Degraded.finding(format!(
        "the --join list of {name} has {seed}, which is in another cluster with its own data: \
         clusters never merge, so fix --join, or restart the nodes whose keys you can discard \
         with empty data directories"
    )))
}

/// The commands that remove these members.
fn format_piccolo_remove_commands(names: &[String]) -> String {
    if names.len() > REPETITIONS_MAX {
        return "`piccolo remove NAME`".into();
    }
    let commands: Vec<_> =
        names.iter().map(|name| format!("`piccolo remove {}`", quoted(name))).collect();
    join_names(&commands)
}

/// A finding if only some of the nodes have a data directory.
fn mixed_persistence_finding(cluster: &ClusterReply) -> Option<Finding> {
    let without = cluster.nodes.iter().filter(|node| !node.has_data_dir);
    let names: Vec<String> = without.map(|node| node.name.clone()).collect();
    (1..cluster.nodes.len()).contains(&names.len()).then(|| {
        let subject = names_phrase(&abridged(&names), "has", "have");
        Grade::Degraded.finding(format!(
            "{subject} no --data-dir, so an outage may lose writes: give every node one"
        ))
    })
}

/// A `Degraded` finding if the node's disk has a fault, or else if it is replaying its WAL.
fn disk_finding(node: &NodeHealth) -> Option<Finding> {
    let fault = node.disk_trouble.map(|state| describe_disk(&node.name, state));
    let loading = node.loading.then(|| format!("{} is replaying its WAL", node.name));
    fault.or(loading).map(|text| Grade::Degraded.finding(text))
}

/// A `Degraded` finding if a shard of the node has stalled. The node still answers heartbeats and
/// keeps its leases, so nothing else shows it.
fn stalled_shard_finding(node: &NodeHealth) -> Option<Finding> {
    node.stalled.then(|| {
        Grade::Degraded.finding(format!(
            "a shard of {} has not run for seconds, and commands for its keys wait: see the \
             node's slow log and the load of its machine",
            node.name
        ))
    })
}

/// Describes the disk state of the node `name`, with advice.
pub fn describe_disk(name: &str, state: DiskState) -> String {
    let how = match state {
        DiskState::Well => "is healthy",
        DiskState::Late => "is too slow, and writes wait for it: check what else uses it",
        DiskState::Full => {
            "is full, and writes to slots led there are refused: free disk space, or delete keys"
        }
        DiskState::Failing => {
            "is failing, and writes to slots led there are refused: see the node's log"
        }
    };
    format!("the disk of {name} {how}")
}

/// A `Degraded` finding if the node uses 90 % or more of its memory limit, and does not evict.
fn memory_finding(node: &NodeHealth, nodes_help: bool) -> Option<Finding> {
    let NodeHealth { name, memory_used_bytes: used, memory_limit_bytes: limit, .. } = node;
    let percent = used.saturating_mul(100).checked_div(*limit)?;
    // A cache is meant to be full.
    (percent >= PLACEMENT_PERCENT_MAX && !node.evicts).then(|| {
        let fault =
            format!("{name} uses {percent} % of its --max-memory, and refuses writes at 100");
        Grade::Degraded.finding(if nodes_help {
            format!(
                "{fault}: raise it, add nodes if \"capacity\" advises it, delete keys, or set \
                 --evict"
            )
        } else {
            format!("{fault}; more nodes will not help: delete keys, {SPREADING_ADVICE}")
        })
    })
}

/// A `Degraded` finding if a single-slot database uses 90 % or more of its capacity.
fn database_capacity_finding(database: &WholeDatabase) -> Option<Finding> {
    let WholeDatabase { number, bytes, room_bytes, .. } = *database;
    let percent = bytes.saturating_mul(100).checked_div(bytes.saturating_add(room_bytes?))?;
    (percent >= PLACEMENT_PERCENT_MAX).then(|| {
        Grade::Degraded.finding(format!(
            "database {number} uses {percent} % of its capacity and is never evicted; at 100 its \
             nodes refuse writes to every database; more nodes will not help: delete keys, \
             {SPREADING_ADVICE}"
        ))
    })
}
