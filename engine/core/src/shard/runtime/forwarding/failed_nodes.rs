//! In a cache, a request does not wait for a failover: its client can ask its database instead.
//! A slow leader is no failed one, and gets the whole timeout.

use std::time::Duration;

use piccolo_schema::ids::NodeId;

use super::Forwarder;
use crate::shard::clients::connection::Connections;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::error::ClusterError;
use crate::shard::replicas::routes::Routes;
use crate::simulation::Path;

/// A request fails at this scan at the earliest, which is after 200 to 300 ms.
const SCANS_MIN: u8 = 3;
/// A node that answers no heartbeat for this long, which is two or three in a row, may have failed.
const UNANSWERED_TIME_MIN: Duration = Duration::from_millis(350);

impl Forwarder {
    /// Fails the reads and the unsent writes that wait for a failed node. A write in flight may
    /// still start, so it is canceled only once its node is excluded.
    #[inline(never)]
    pub(super) fn give_up_on_failed_nodes(
        &mut self,
        connections: &mut Connections,
        routes: &Routes,
        env: &mut ShardEnv,
    ) {
        for id in self.requests.ids(|request| !request.is_cancellation()) {
            let Some(request) = self.requests.get_mut(id) else { continue };
            request.scan_count = request.scan_count.saturating_add(1);
            let (slot, peer) = (request.head.slot, request.sent_on_link().map(|(node, _)| node));
            let leader = peer.unwrap_or(routes.get(slot).leader);
            if request.scan_count < SCANS_MIN || !leader.is_some() {
                continue;
            }
            let (is_silent, is_inactive) =
                (is_unresponsive(env, leader), env.context.is_inactive(leader));
            if request.write && request.destination.is_some() {
                if peer.is_some() && is_silent && is_inactive {
                    Path::CacheCanceledWrite.count();
                    self.cancel_lost_write(&env.context, id);
                }
            } else if (is_silent || is_inactive || env.context.lacks_cache_lease())
                && let Some(request) = self.cancel_request(env, id)
            {
                Path::CacheFastFailure.count();
                let failure = Err(ClusterError::NotServed(slot).into());
                connections.deliver_result(&mut env.context, request.reply_to, &failure);
            }
        }
    }
}

fn is_unresponsive(ShardEnv { context, peers, .. }: &ShardEnv, node: NodeId) -> bool {
    let lease = context.members.bonds.get(node).filter(|_| peers.is_linked(node));
    node != context.me
        && !peers.is_relayed(node)
        && lease
            .is_none_or(|lease| lease.is_unanswered_for(UNANSWERED_TIME_MIN, context.now.moment))
}
