//! Whether a cluster is OK, and what to do if not: the same for `piccolo status` and the page.

use std::cmp::Reverse;

use serde::Serialize;

use super::health::ClusterReply;
use super::status::{DiskState, MemberState, MemberStatus, NodeHealth, WholeDatabase};
use crate::plural::{counted, names_and};

/// Percent of `--max-memory` from which on an operator should know: writes are refused at 100.
const MEMORY_PERCENT_HIGH: u64 = 90;

/// Slots short of a copy that moves can explain. The loss of a node leaves far more so.
const MOVING_SLOTS_MAX: u32 = 128;

/// How bad something is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Grade {
    /// Nobody has to do anything.
    Ok,
    /// Every key can be read, but a node, a copy, memory or a disk is lacking.
    Degraded,
    /// Some keys, or all, cannot be read.
    Down,
}

impl Grade {
    fn since(self, text: impl Into<String>) -> Finding {
        Finding { state: self, text: text.into() }
    }
}

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How bad it is.
    pub state: Grade,
    /// What it is, and what to do about it.
    pub text: String,
}

/// What `GET /v1/cluster/health` answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// That of the worst finding.
    pub state: Grade,
    /// What to see to first comes first.
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// Judges what one node knows.
    pub fn of(cluster: &ClusterReply, members: &[MemberStatus]) -> Self {
        let (lapsed, members): &(Vec<_>, Vec<_>) =
            &members.iter().cloned().partition(|member| member.lapsed);
        let mut findings = Vec::from_iter(outage(cluster, members));
        findings.extend(two_clusters(cluster));
        findings.extend(cluster.nodes.iter().filter_map(disk));
        findings.extend(diskless(cluster));
        findings.extend(absences(cluster, members));
        findings.extend(cluster.nodes.iter().filter_map(memory));
        let caches = cluster.nodes.iter().filter(|node| node.evicts);
        findings.extend(caches.flat_map(|node| &node.databases).filter_map(room));
        findings.extend(copies(cluster, members));
        findings.extend(readiness(cluster));
        findings.extend(not_awaited(lapsed));
        if cluster.moves.paused {
            findings.push(Grade::Ok.since("moves are paused, until `piccolo moves resume`"));
        }
        findings.sort_by_key(|finding| Reverse(finding.state));
        Self { state: findings.first().map_or(Grade::Ok, |worst| worst.state), findings }
    }
}

fn slots_have(count: u32) -> String {
    counted(count as usize, "slot has", "slots have")
}

fn unled(cluster: &ClusterReply) -> u32 {
    cluster.slots_without_leader + cluster.slots_led_by_the_dead
}

fn outage(cluster: &ClusterReply, members: &[MemberStatus]) -> Option<Finding> {
    let lost = cluster.slots_without_majority;
    let unled = unled(cluster);
    let loading = cluster.nodes.iter().filter(|node| node.loading).count();
    let text = if loading > 0 && (lost + unled > 0 || loading == cluster.nodes.len()) {
        "keys are still being read from disk: wait".to_owned()
    } else if cluster.cluster.is_none()
        && cluster.disk.as_ref().is_some_and(|disk| disk.log_bytes > 0)
    {
        format!("{} looks for the members that its directory names: wait", cluster.seen_by)
    } else if cluster.cluster.is_none() {
        format!(
            "{} has found no cluster: start the nodes that its --join names (its log says how \
             many it has heard); if all run and none has --expect, give each --expect N",
            cluster.seen_by
        )
    } else if lost > 0 && cluster.disk.is_some() {
        let (slots, remedy) = (counted(lost as usize, "slot waits", "slots wait"), remedy(members));
        let keys: u64 = cluster.nodes.iter().map(|node| node.keys_without_majority).sum();
        format!("{slots} for every member, with {keys} keys on live nodes: {remedy}")
    } else if lost > 0 {
        let (slots, remedy) = (slots_have(lost), remedy(members));
        format!("{slots} lost most copies, and commands for their keys fail: {remedy}")
    } else if unled > 0 {
        let (slots, remedy) = (slots_have(unled), remedy(members));
        format!("{slots} no leader, and commands for their keys wait: {remedy}")
    } else {
        return None;
    };
    Some(Grade::Down.since(text))
}

/// The names of those who do not answer, and may come back.
fn away(members: &[MemberStatus]) -> Vec<String> {
    let states = [MemberState::Dead, MemberState::Suspect, MemberState::Stopped];
    states.map(|state| state.names(members)).concat()
}

fn count_without_left(members: &[MemberStatus]) -> usize {
    members.iter().filter(|member| member.state != MemberState::Left).count()
}

/// What brings slots back that are not served.
fn remedy(members: &[MemberStatus]) -> String {
    let away = away(members);
    if away.is_empty() {
        return "they go on within some 15 s once all nodes are back under their names".to_owned();
    }
    let whom = names_and(&away, "again under its name", "again under their names");
    let is_outnumbered = 2 * away.len() > count_without_left(members);
    let doubt = if is_outnumbered { " (if they run, this node is cut off: ask them)" } else { "" };
    format!("start {whom}{doubt}; only if that cannot be, see `piccolo recover`")
}

fn two_clusters(cluster: &ClusterReply) -> Option<Finding> {
    let (name, seed) = (&cluster.seen_by, cluster.foreign_seed.as_ref()?);
    Some(Grade::Degraded.since(format!(
        "{name} is to join {seed}, which is in another cluster with other keys: clusters never \
         merge, so mend --join, or start the nodes whose keys you can spare on empty directories"
    )))
}

fn absences(cluster: &ClusterReply, members: &[MemberStatus]) -> Vec<Finding> {
    let (dead, silent) = (MemberState::Dead.names(members), MemberState::Suspect.names(members));
    let mut told = Vec::new();
    // An outage names the dead itself, with another remedy.
    if !dead.is_empty() && cluster.slots_without_majority + unled(cluster) == 0 {
        told.push(format!(
            "{} again under the same name, or give up with `piccolo remove NAME`",
            names_and(&dead, "is dead: start it", "are dead: start each")
        ));
    }
    if !silent.is_empty() {
        let who = names_and(&silent, "does not answer", "do not answer");
        told.push(format!("{who}: within some 25 s it is known whether that is for good"));
    }
    told.into_iter().map(|text| Grade::Degraded.since(text)).collect()
}

fn not_awaited(lapsed: &[MemberStatus]) -> Option<Finding> {
    (!lapsed.is_empty()).then(|| {
        let who = names_and(&MemberState::Stopped.names(lapsed), "has stopped", "have stopped");
        Grade::Ok
            .since(format!("{who}, and the others go on: `piccolo remove NAME` clears the list"))
    })
}

/// Nodes without a data directory beside others that have one.
fn diskless(cluster: &ClusterReply) -> Option<Finding> {
    let without = cluster.nodes.iter().filter(|node| !node.has_data_dir);
    let names: Vec<String> = without.map(|node| node.name.clone()).collect();
    (1..cluster.nodes.len()).contains(&names.len()).then(|| {
        let who = names_and(&names, "has", "have");
        Grade::Degraded.since(format!(
            "{who} no --data-dir, so an outage may lose writes: give every node one"
        ))
    })
}

fn disk(node: &NodeHealth) -> Option<Finding> {
    let trouble = node.disk_trouble.map(|state| disk_in_words(&node.name, state));
    let loading = node.loading.then(|| format!("{} reads its log", node.name));
    trouble.or(loading).map(|text| Grade::Degraded.since(text))
}

/// How the disk of the node of this name is, and what to do about it.
pub(super) fn disk_in_words(name: &str, state: DiskState) -> String {
    let how = match state {
        DiskState::Well => "is well",
        DiskState::Late => "is too slow, and writes wait for it: look at what else uses it",
        DiskState::Full => {
            "is full, and writes that it leads are refused: free some room, or delete keys"
        }
        DiskState::Failing => {
            "fails, and writes that it leads are refused: the node's log says how"
        }
    };
    format!("the disk of {name} {how}")
}

fn memory(node: &NodeHealth) -> Option<Finding> {
    let NodeHealth { name, memory_used_bytes: used, memory_limit_bytes: limit, .. } = node;
    let percent = used.saturating_mul(100).checked_div(*limit)?;
    // A cache is meant to be full.
    (percent >= MEMORY_PERCENT_HIGH && !node.evicts).then(|| {
        Grade::Degraded.since(format!(
            "{name} uses {percent} % of its --max-memory, and refuses writes at 100: raise it, \
             delete keys, or set --evict"
        ))
    })
}

fn room(database: &WholeDatabase) -> Option<Finding> {
    let WholeDatabase { number, bytes, room_bytes, .. } = *database;
    let percent = bytes.saturating_mul(100).checked_div(bytes.saturating_add(room_bytes?))?;
    (percent >= MEMORY_PERCENT_HIGH).then(|| {
        Grade::Degraded.since(format!(
            "database {number} uses {percent} % of its room and is never evicted; at 100 its nodes \
             refuse writes to every database: raise --max-memory, or delete keys"
        ))
    })
}

fn copies(cluster: &ClusterReply, members: &[MemberStatus]) -> Option<Finding> {
    let (count, copies) = (cluster.slots_short_of_copies, cluster.copies);
    if count == 0 {
        return None;
    }
    if count_without_left(members) == 1 {
        let text = "a single node without --data-dir: its keys end with it";
        return cluster.disk.is_none().then(|| Grade::Ok.since(text));
    }
    let stopped = MemberState::Stopped.names(members);
    let away = away(members);
    let why = match cluster.nodes.len() {
        nodes if nodes + stopped.len() < copies as usize => {
            let remedy = if away.is_empty() { "; add a node, or lower --replicas" } else { "" };
            format!("only {} there to hold them{remedy}", counted(nodes, "node is", "nodes are"))
        }
        nodes if nodes < copies as usize => {
            format!("more are made once {} back, or others join", names_and(&stopped, "is", "are"))
        }
        _ if cluster.moves.total.slots_left > 0 || away.is_empty() => "more are being made".into(),
        // They are not copied elsewhere for a restart.
        _ => {
            let who = names_and(&away, "is", "are");
            format!("more are made once {who} back, or after `--down-grace`")
        }
    };
    let text = format!("{} fewer live copies than the {copies} asked for", slots_have(count));
    let grade = if are_only_moving(cluster) { Grade::Ok } else { Grade::Degraded };
    Some(grade.since(format!("{text}: {why}")))
}

/// A slot that changes hands may count as short of a copy for a moment, which should wake nobody.
fn are_only_moving(cluster: &ClusterReply) -> bool {
    let under_way = cluster.moves.total.slots_left.min(MOVING_SLOTS_MAX);
    cluster.nodes.len() >= cluster.copies as usize && cluster.slots_short_of_copies <= under_way
}

/// A node that waits for its share of slots serves every key meanwhile.
fn readiness(cluster: &ClusterReply) -> Vec<Finding> {
    let mut told = Vec::new();
    if !cluster.ready {
        let why = cluster.not_ready_because.as_deref().unwrap_or("it has only just started");
        told.push(Grade::Ok.since(format!("{} is not ready: {why}", cluster.seen_by)));
    }
    let waiting = cluster.nodes.iter().filter(|node| !node.ready && node.name != cluster.seen_by);
    let waiting: Vec<String> = waiting.map(|node| node.name.clone()).collect();
    if !waiting.is_empty() {
        let names = names_and(&waiting, "is not ready", "are not ready");
        told.push(Grade::Ok.since(format!("{names}: `/readyz` of the node says why")));
    }
    told
}
