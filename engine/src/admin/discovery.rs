//! Prometheus' HTTP service discovery: the list of scrape targets.

use std::collections::BTreeMap;

use serde::Serialize;

use piccolo_admin_api::status::MemberStatus;

/// One entry of the list that Prometheus reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct TargetGroup {
    /// The address of one member's admin port, which Prometheus scrapes.
    targets: [String; 1],
    /// Labels that begin with `__meta_` are for relabeling rules, and are dropped afterwards.
    labels: BTreeMap<&'static str, String>,
}

/// One target for each member that may be running. Members that are dead or have left are not
/// scraped: the metrics of the other nodes show that a member died.
/// A Prometheus that `uses_tls` for the list is told to use it for the targets too.
pub(super) fn target_groups(members: &[MemberStatus], uses_tls: bool) -> Vec<TargetGroup> {
    members
        .iter()
        .filter(|member| !member.state.is_dead_or_gone())
        .map(|member| target_group(member, uses_tls))
        .collect()
}

/// The scrape target of one member: its admin address and its labels.
fn target_group(member: &MemberStatus, uses_tls: bool) -> TargetGroup {
    // Every node reports the same labels, so that a target that is listed twice is scraped once.
    let mut labels = BTreeMap::from([("node", member.name.clone())]);
    if !member.zone.is_empty() {
        labels.insert("zone", member.zone.clone());
    }
    if uses_tls {
        labels.insert("__scheme__", "https".to_owned());
    }
    labels.insert("__meta_piccolo_state", member.state.as_str().to_owned());
    labels.insert("__meta_piccolo_peer", member.peer.clone());
    labels.insert("__meta_piccolo_client", member.client.clone());
    TargetGroup { targets: [member.admin.clone()], labels }
}
