//! The findings about a cache, which needs a majority of its nodes instead of replicas.

use piccolo_text::plural::{abridged, count_phrase, join_names, names_phrase};

use super::members::phrase;
use super::{Finding, Grade, Situation, format_piccolo_remove_commands, unresponsive_member_names};
use crate::cache::CacheStatus;
use crate::health::ClusterReply;
use crate::status::{MemberState, MemberStatus};

/// With fewer nodes, the survivors of a failure are no majority.
const FAILOVER_NODES_MIN: usize = 3;

/// The `Down` finding if slots are not served, unless only links or shards are at fault.
pub(super) fn outage_finding(
    cache: &CacheStatus,
    cluster: &ClusterReply,
    members: &[MemberStatus],
) -> Option<Finding> {
    let (slots, absent) = (cluster.slots_unreadable(), unresponsive_member_names(members));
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

impl Situation<'_> {
    /// The absent members, unless the finding of an outage or a failover covers them, and what the
    /// cache lacks.
    pub(super) fn cache_findings(&self, cache: &CacheStatus) -> Vec<Finding> {
        let mut findings = Vec::new();
        if self.cluster.slots_unreadable() == 0 {
            let advice = awaited_advice(cache).filter(|_| !self.changes.is_starting);
            let texts = advice.map_or_else(|| self.describe_absent_cache_nodes(), |it| vec![it]);
            findings.extend(texts.into_iter().map(|text| Grade::Degraded.finding(text)));
        }
        findings.extend(awaited_after_loss_finding(cache));
        findings.extend(configuration_findings(cache, self.cluster));
        findings
    }

    fn describe_absent_cache_nodes(&self) -> Vec<String> {
        let dead = self.names(|it| it.status.state == MemberState::Dead && !it.details.retired);
        let dead = phrase(&dead, "is dead", "are dead").map(|subject| {
            format!(
                "{subject}, so the cache has less memory: a member that does not return within \
                 --down-grace retires by itself"
            )
        });
        let suspect = MemberState::Suspect.names_of_members_in_state(&self.members);
        let suspect = phrase(&suspect, "does not answer", "do not answer")
            .map(|it| format!("{it}: the other nodes serve all slots, without the lost keys"));
        dead.into_iter().chain(suspect).collect()
    }
}

/// This also names replaced and hidden members, since they would still cost an outage. The
/// grade stays `Ok`, because scripts wait for that.
fn awaited_after_loss_finding(cache: &CacheStatus) -> Option<Finding> {
    let names = &cache.awaited_after_loss;
    let subject = phrase(names, "has retired", "have retired")?;
    let (them, commands) =
        (if names.len() == 1 { "it" } else { "them" }, format_piccolo_remove_commands(names));
    cache.awaited.is_empty().then(|| {
        Grade::Ok.finding(format!(
            "{subject}, but after a loss of most nodes the cache would wait for {them}: use \
                 {commands}, or give every node a --members-dir"
        ))
    })
}

fn configuration_findings(cache: &CacheStatus, cluster: &ClusterReply) -> Vec<Finding> {
    let mut findings = Vec::new();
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
