//! Lease delegation in a large cluster: one member polls all, and the others share its lease.
//!
//! A lease states that no newer table is in force before some time. That is equally true on each
//! node with the same table, so safety does not depend on which member is the source.

use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Replica;
use super::message::Message;
use crate::lease_grants::{LEASE, is_large_cluster};
use crate::register::Value;
use crate::register::voters::Presence;

/// With no more of its lease left, a node polls all members itself. A delegated lease is up to two
/// poll intervals old, which leaves 500 ms.
const LEASE_LEFT_MIN: Duration = Duration::from_millis(400);

impl<V: Value> Replica<V> {
    /// When the next poll is due, if no requests of all other members keep the shards awake.
    pub(crate) fn next_poll_at(&self, now: Moment) -> Moment {
        if !self.delegates_leases() {
            return Moment::NEVER;
        }
        let polls = self.peers.values().map(|peer| peer.next_poll_at);
        let fallback = now + self.confirmed_until.since(now).saturating_sub(LEASE_LEFT_MIN);
        polls.chain([fallback]).filter(|at| *at > now).min().unwrap_or(Moment::NEVER)
    }

    /// The only member that this node has to poll for its lease; `None` if it must poll all.
    pub(super) fn lease_source(&self, now: Moment) -> Option<NodeId> {
        // Any node may have to change the voters, for which it must know who answers.
        let needs_no_quorum = self.delegates_leases()
            && self.confirmed_until > now + LEASE_LEFT_MIN
            && self.reconfiguration.is_done;
        self.first_live_member().filter(|it| needs_no_quorum && *it != self.voters.me)
    }

    /// The rest of this node's lease, if it is the source. `now` must follow the request's arrival.
    pub(super) fn lease_to_delegate(&self, now: Moment) -> Option<Duration> {
        (self.delegates_leases() && self.first_live_member() == Some(self.voters.me))
            .then(|| self.confirmed_until.since(now))
    }

    /// Extends the lease by that in an answer. A node's first lease always needs a quorum.
    pub(super) fn accept_delegated_lease(&mut self, answer: &Message<'_>, sent_at: Moment) {
        if let Some(left) = answer.lease_left
            && answer.progress.version == self.table.version()
            && self.confirmed_until > Moment(0)
        {
            self.confirmed_until = self.confirmed_until.max(sent_at + left.min(LEASE));
        }
    }

    fn delegates_leases(&self) -> bool {
        is_large_cluster(self.peers.len())
            && self.table.config.as_ref().is_some_and(|config| !config.is_first)
    }

    fn first_live_member(&self) -> Option<NodeId> {
        self.voters.members.values().find(|it| it.presence == Presence::Live).map(|it| it.id)
    }
}
