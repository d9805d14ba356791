//! The findings about a cache, which needs a majority of its nodes instead of replicas.

use piccolo_text::plural::{abridged, count_phrase, join_names, names_phrase};

use super::{Finding, Grade, format_piccolo_remove_commands, unresponsive_member_names};
use crate::cache::CacheStatus;
use crate::health::ClusterReply;
use crate::service::ServiceStatus;
use crate::status::{MemberState, MemberStatus};

/// With fewer nodes, the survivors of a failure are no majority.
const FAILOVER_NODES_MIN: usize = 3;

/// The `Down` finding if slots are not served, unless only links or shards are at fault.
pub(super) fn outage_finding(
    cache: &CacheStatus,
    cluster: &ClusterReply,
    members: &[MemberStatus],
    service: &ServiceStatus,
) -> Option<Finding> {
    let (slots, absent) = (cluster.slots_unreadable(service), unresponsive_member_names(members));
    let has_other_fault =
        !cluster.links_down.is_empty() || cluster.nodes.iter().any(|it| it.stalled);
    if slots == 0 || absent.is_empty() && has_other_fault {
        return None;
    }
    let advice = awaited_advice(cache).unwrap_or_else(|| {
        "the cache recreates a failed node's slots within seconds; if this lasts, see the \
         nodes' logs"
            .into()
    });
    let slots = count_phrase(slots as usize, "slot is", "slots are");
    Some(Grade::Down.finding(format!("{slots} not served: {advice}")))
}

/// The absent members, unless the finding of an outage covers them, and what the cache lacks.
pub(super) fn findings(
    cache: &CacheStatus,
    cluster: &ClusterReply,
    members: &[MemberStatus],
    service: &ServiceStatus,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if cluster.slots_unreadable(service) == 0 {
        let texts = awaited_advice(cache).map_or_else(|| describe_absent(members), |it| vec![it]);
        findings.extend(texts.into_iter().map(|text| Grade::Degraded.finding(text)));
    }
    if (1..FAILOVER_NODES_MIN).contains(&cache.active_nodes) {
        findings.push(Grade::Ok.finding(format!(
            "failover needs three nodes, and this cache has {}: after a crash, that node's slots \
             fail until it returns or is removed",
            cache.active_nodes
        )));
    }
    let unlimited = cluster.nodes.iter().filter(|it| it.ready && it.memory_limit_bytes == 0);
    let unlimited: Vec<_> = unlimited.map(|node| node.name.clone()).collect();
    if !unlimited.is_empty() {
        findings.push(Grade::Ok.finding(format!(
            "{} no memory limit, and will never evict: set one with `piccolo config set \
             max-memory BYTES`",
            names_phrase(&abridged(&unlimited), "has", "have")
        )));
    }
    findings
}

fn awaited_advice(cache: &CacheStatus) -> Option<String> {
    (!cache.awaited.is_empty()).then(|| {
        format!(
            "no slot can fail over without {}: start each again, or repair the network; only for \
             a node that is permanently down, use `piccolo remove NAME --force`",
            join_names(&abridged(&cache.awaited))
        )
    })
}

fn describe_absent(members: &[MemberStatus]) -> Vec<String> {
    let [dead, suspect] =
        [MemberState::Dead, MemberState::Suspect].map(|it| it.names_of_members_in_state(members));
    let mut texts = Vec::new();
    if !dead.is_empty() {
        texts.push(format!(
            "{}, so the cache has less memory: start {} again, or use {}",
            names_phrase(&abridged(&dead), "is dead", "are dead"),
            if dead.len() == 1 { "it" } else { "them" },
            format_piccolo_remove_commands(&dead)
        ));
    }
    if !suspect.is_empty() {
        let subject = names_phrase(&abridged(&suspect), "does not answer", "do not answer");
        texts.push(format!("{subject}: the other nodes serve all slots, without the lost keys"));
    }
    texts
}
