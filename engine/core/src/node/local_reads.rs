//! Explains why `local-reads` is on, but followers get no read permits.

use piccolo_ring::group::VOTERS_WITH_PERMITS_MAX;

use super::NodeState;
use crate::shard::compared;

/// What to change; `None` if the setting works, or is off at this node.
pub(super) fn obstacle(state: &NodeState) -> Option<String> {
    let own = state.own_report();
    if !compared::has_local_reads(own.settings) {
        return None;
    }
    let live = || state.members().filter(|member| member.state.is_live());
    let reason = if compared::has_leader_acks(own.settings) {
        "with --acks leader: restart the nodes with --acks majority".to_owned()
    } else if live().any(|it| usize::from(it.copies) > VOTERS_WITH_PERMITS_MAX) {
        let max = VOTERS_WITH_PERMITS_MAX;
        format!("with over {max} replicas: run `piccolo config set replicas {max}`")
    } else {
        return None;
    };
    Some(format!("local-reads has no effect {reason}"))
}
