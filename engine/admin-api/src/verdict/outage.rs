//! The finding for a cluster that does not serve all keys, with its cause and what to do.

use piccolo_text::plural::{abridged, count_phrase, join_names, names_phrase};

use super::{
    Finding, Grade, count_members_not_left, fault_advice, format_n_slots_have, has_disk_fault,
    unresponsive_member_names, unserved_slot_count,
};
use crate::health::ClusterReply;
use crate::service::Unavailable;
use crate::status::{BootstrapStatus, MemberState, MemberStatus};

/// The `Down` finding, with cause and advice, if slots are not served, all nodes replay their WAL,
/// or there is no cluster yet.
pub(super) fn outage_finding(
    cluster: &ClusterReply,
    members: &[MemberStatus],
    has_lasted: bool,
) -> Option<Finding> {
    let lost = cluster.slots_without_majority;
    let unserved_slots = unserved_slot_count(cluster);
    let loading = cluster.nodes.iter().filter(|node| node.loading).count();
    let text = if loading > 0 && (unserved_slots > 0 || loading == cluster.nodes.len()) {
        "keys are still being read from disk: wait".to_owned()
    } else if cluster.cluster.is_none() {
        format!("{} {}", cluster.seen_by, describe_why_no_cluster_yet(cluster, members))
    } else if unserved_slots > 0
        && !cluster.links_down.is_empty()
        && unresponsive_member_names(members).is_empty()
    {
        let (slots, name) =
            (count_phrase(unserved_slots as usize, "slot", "slots"), &cluster.seen_by);
        format!("{name} cannot serve {slots} until the links between the nodes are repaired")
    } else if lost > 0 && cluster.disk.is_some() {
        describe_slots_awaiting_members(cluster, members, has_lasted)
    } else if lost > 0 {
        let (slots, outage_advice) =
            (format_n_slots_have(unserved_slots), outage_advice(cluster, members, has_lasted));
        format!("{slots} no quorum, and commands for their keys fail: {outage_advice}")
    } else if unserved_slots > 0 {
        let (slots, outage_advice) =
            (format_n_slots_have(unserved_slots), outage_advice(cluster, members, has_lasted));
        format!("{slots} no leader, and commands for their keys wait: {outage_advice}")
    } else if cluster.service.slots_unreadable > 0 {
        let slots = count_phrase(cluster.service.slots_unreadable as usize, "slot", "slots");
        format!("reads and writes of {slots} fail: {}", fault_advice(cluster))
    } else if cluster.service.are_users_unconfirmed {
        let advice = advice_for_users(&cluster.service.users_await);
        format!("commands fail, because {}{advice}", Unavailable::Users.as_str())
    } else {
        return None;
    };
    Some(Grade::Down.finding(text))
}

/// How to confirm the users while these members are absent.
fn advice_for_users(awaited: &[String]) -> String {
    if awaited.is_empty() {
        return String::new();
    }
    let names = join_names(&abridged(awaited));
    format!(": start {names}; run `piccolo remove NAME` for each one that cannot return")
}

/// What a node without a cluster is waiting for.
fn describe_why_no_cluster_yet(cluster: &ClusterReply, members: &[MemberStatus]) -> String {
    if members.is_empty() {
        "is starting: wait".to_owned()
    } else if cluster.disk.as_ref().is_some_and(|disk| disk.log_bytes > 0) {
        "is looking for the members listed in its data directory: wait".to_owned()
    } else if let Some(BootstrapStatus { expected, found }) = &cluster.founding {
        let found = if found.is_empty() {
            "no other node".to_owned()
        } else {
            join_names(&abridged(found))
        };
        format!(
            "has found no cluster: bootstrap needs {expected} nodes (--expect), and it sees \
             {found}; start the others, or check its log if they are running"
        )
    } else {
        "has found no cluster: start the nodes in its --join list, with the same --cluster-key; \
         if no cluster exists and none has --expect, give one node --bootstrap"
            .to_owned()
    }
}

/// Describes slots that wait for a majority of their disks, or for every member in a recovery poll.
fn describe_slots_awaiting_members(
    cluster: &ClusterReply,
    members: &[MemberStatus],
    has_lasted: bool,
) -> String {
    let (lost, absent_members) =
        (unserved_slot_count(cluster) as usize, unresponsive_member_names(members));
    if absent_members.is_empty() {
        let slots = count_phrase(lost, "slot is", "slots are");
        return format!("{slots} not served yet: all members are up, so wait up to about 15 s");
    }
    let keys: u64 = cluster.nodes.iter().map(|node| node.keys_without_majority).sum();
    // Nodes whose links are still opening each count their own replica of a slot.
    let counted: u32 = cluster.nodes.iter().map(|node| node.slots_without_majority).sum();
    let are_counts_disjoint = counted as usize <= lost;
    let keys = if are_counts_disjoint {
        count_phrase(keys as usize, "key", "keys")
    } else {
        "keys".into()
    };
    format!(
        "{} for {}, which may have later writes than the {keys} on live nodes: {}",
        count_phrase(lost, "slot waits", "slots wait"),
        join_names(&abridged(&absent_members)),
        outage_advice(cluster, members, has_lasted)
    )
}

/// Advice on how to make unavailable slots available again.
fn outage_advice(cluster: &ClusterReply, members: &[MemberStatus], has_lasted: bool) -> String {
    let absent_members = unresponsive_member_names(members);
    // Elections need the disks and links of a majority, so waiting may not help.
    let has_fault = has_disk_fault(cluster) || !cluster.links_down.is_empty();
    if absent_members.is_empty() && has_fault {
        return fault_advice(cluster);
    }
    if absent_members.is_empty() {
        return "service resumes within about 15 s if all nodes run under their old names"
            .to_owned();
    }
    let subject =
        names_phrase(&abridged(&absent_members), "again under its name", "again under their names");
    let is_outnumbered = 2 * absent_members.len() > count_members_not_left(members);
    let doubt = if is_outnumbered {
        " (if they are running, this node is partitioned: query them instead)"
    } else {
        ""
    };
    let directories = match absent_members.len() {
        _ if !cluster.nodes.iter().any(|node| node.has_data_dir) => "",
        1 => " and on its data directory",
        _ => " and on their data directories, until every slot is served",
    };
    let first = if has_fault {
        fault_advice(cluster) + ", or "
    } else if cluster.has_disk_majority_without(absent_members.len()) {
        "the live nodes have a majority of the disks, so wait up to about 15 s; otherwise ".into()
    } else {
        String::new()
    };
    // Recovery removes dead members, and cannot begin while others may only be slow.
    let has = |state| members.iter().any(|member| member.state == state);
    let last_resort = if has(MemberState::Dead) && !has(MemberState::Suspect) && has_lasted {
        "; only if that is impossible, see `piccolo recover`"
    } else {
        ""
    };
    let loss = if directories.is_empty() && !last_resort.is_empty() {
        "; without --data-dir, the latest writes may be lost either way"
    } else {
        ""
    };
    format!("{first}start {subject}{directories}{doubt}{last_resort}{loss}")
}
