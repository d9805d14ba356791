//! The protocol versions that keep the nodes of a cache apart from all other nodes.
//!
//! A cache replaces slots without a majority of their replicas, so it is a protocol of its own.

use piccolo_schema::features::{CACHE, has};

/// A cache node adds this to the versions that it supports.
const CACHE_OFFSET: u16 = 1000;

/// The version in the refusal of a node before 0.7.0, which answers it with the advice to upgrade.
/// Release 0.7.0 also refuses with version 3, so the next real version is 4.
pub(crate) const VERSION_IN_REFUSALS: u16 = 2;

/// The versions that a node with these features advertises in gossip.
pub(crate) fn advertised((oldest, newest): (u16, u16), features: u64) -> (u16, u16) {
    let offset = if has(features, CACHE) { CACHE_OFFSET } else { 0 };
    (oldest.saturating_add(offset), newest.saturating_add(offset))
}

/// Why a node cannot join members that support only other versions, and what to do.
pub(crate) fn describe_refusal(theirs: (u16, u16), ours: (u16, u16)) -> String {
    match (is_cache(theirs), is_cache(ours)) {
        (true, false) => "the cluster is a cache, but this node was started without --cache: add \
                          that flag, or join another cluster"
            .into(),
        (false, true) => "this node was started with --cache, but the cluster is not a cache: \
                          remove that flag, or create a new cluster in which every node has it"
            .into(),
        _ => format!(
            "the members support protocol versions {} to {}, this node {} to {}: upgrade one \
             version at a time",
            theirs.0, theirs.1, ours.0, ours.1
        ),
    }
}

/// Why a node drops the datagram of a sender that supports only other versions.
pub(crate) fn describe_reject(theirs: (u16, u16), ours: (u16, u16)) -> String {
    if is_cache(theirs) != is_cache(ours) {
        let node = if is_cache(ours) { "this node" } else { "the sender" };
        return format!("only {node} has --cache: give that flag to every node, or to none");
    }
    format!(
        "the sender supports protocol versions {} to {}, this node {} to {}",
        theirs.0, theirs.1, ours.0, ours.1
    )
}

const fn is_cache((oldest, _): (u16, u16)) -> bool {
    oldest > CACHE_OFFSET
}
