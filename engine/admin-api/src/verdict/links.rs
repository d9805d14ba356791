//! How links that are down affect the verdict.

use crate::health::ClusterReply;
use crate::status::{LinkDown, MemberState, MemberStatus};

/// Maximum number of links that one finding names.
const NAMED_MAX: usize = 8;

/// Returns `member` with the state on which advice is based. A member behind a link that is down is
/// running, whatever gossip says, and must not be restarted or removed. Otherwise a member that
/// this node cannot reach is suspect, even before gossip agrees.
pub(super) fn with_effective_state(cluster: &ClusterReply, member: &MemberStatus) -> MemberStatus {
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
pub(super) fn describe(cluster: &ClusterReply) -> Option<String> {
    let links = &cluster.links_down;
    let mut named: Vec<String> = links.iter().take(NAMED_MAX).map(describe_link).collect();
    named.extend((links.len() > NAMED_MAX).then(|| format!("{} more", links.len() - NAMED_MAX)));
    let subject = if links.len() == 1 { "a link is" } else { "links are" };
    (!links.is_empty()).then(|| {
        format!(
            "{subject} down between running nodes: {}; allow TCP and UDP between their peer \
             addresses",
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
