//! Messages from other clusters: the introductions and claims that resolve a
//! [cluster conflict](crate::cluster_conflicts).

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use super::Gossip;
use crate::action::{Event, Fatal};
use crate::cluster_conflicts::ClaimOutcome;
use crate::member::{Member, State};
use crate::protocol::message::{Body, Message};
use crate::protocol::reject::Reject;

impl Gossip {
    /// Sets, for each other member that counts toward the quorum, until when it is known to be
    /// reachable; zero if it is not. If another cluster lists this node too, this decides which
    /// side stops. Member states are no evidence, because after a pause all members still look
    /// alive.
    pub fn set_reachable_until(&mut self, reachable_until: Vec<Moment>) {
        self.conflicts.members_reachable_until = reachable_until;
    }

    /// Handles a claim or an introduction from a member of another cluster, and answers a ping or a
    /// message that lists this node with our own introduction. All but an introduction are
    /// rejected.
    pub(super) fn handle_foreign_message(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let Message { cluster, to, ref updates, .. } = *message;
        match (&message.body, message.sender_update()) {
            (Body::MembershipClaim(quorum_size), _) if to == self.id => {
                self.handle_foreign_membership_claim(now, from, message, *quorum_size);
            }
            (Body::Ping(_), Some(update)) if to == self.id => {
                self.handle_foreign_introduction(now, from, cluster, &update);
                // Not rejected: it may have changed a member, and a rejected message changes none.
                return Ok(());
            }
            // Any other message, including a claim or introduction meant for an earlier instance. A
            // ping without a target id means that this node is one of the sender's seeds.
            (body, _) if matches!(body, Body::Ping(_)) || self.is_listed_by_sender(to, updates) => {
                self.send_introduction(from, message.from);
            }
            _ => {}
        }
        Err(Reject::ForeignCluster { cluster })
    }

    /// Whether the sender lists this node, or the previous node at our address, as its member.
    pub(super) fn is_listed_by_sender(&self, to: NodeId, updates: &[Member]) -> bool {
        let counts =
            |update: &Member| update.state != State::Left && self.is_own_name(&update.name);
        to.is_some() || updates.iter().any(counts)
    }

    /// Handles the introduction of a node from another cluster. If that node is also one of our
    /// members, one of the two clusters is a mistake or defunct. Our entry for it becomes left if
    /// the id is the same. Otherwise it becomes dead and, unless our cluster looks defunct, we
    /// report the dispute and reply with a claim.
    fn handle_foreign_introduction(
        &mut self,
        now: Moment,
        from: SocketAddr,
        cluster: ClusterId,
        update: &Member,
    ) {
        self.conflicts.record_namesake(now, &self.table, update);
        let listed = self.table.get(&update.name);
        let Some(listed) =
            listed.filter(|listed| self.conflicts.is_same_node(listed, update)).cloned()
        else {
            if self.seeds.contains(&from) {
                self.emit(Event::ForeignSeed { cluster, by: from });
            }
            return;
        };
        if listed.id == update.id {
            // An instance enters only one cluster, so it was admitted here by a join that arrived
            // after it had entered the other.
            return self.apply_update(now, Member { state: State::Left, ..listed });
        }
        self.conflicts.record_member_in_other_cluster(now, &self.table, &listed, cluster);
        if listed.state.is_live() {
            self.stats.deaths += 1;
            self.apply_update(now, Member { state: State::Dead, ..listed.clone() });
        }
        if self.conflicts.detect_defunct(now, &self.table, cluster, from) {
            return;
        }
        self.emit(Event::Disputed { cluster, by: from });
        self.send(
            from,
            update.id,
            Body::MembershipClaim(self.conflicts.quorum_size(now)),
            vec![listed],
        );
    }

    /// Handles a claim: a member of another cluster lists this node. If that cluster keeps having a
    /// quorum and no fewer reachable members than ours, this node is in the wrong cluster and
    /// stops.
    fn handle_foreign_membership_claim(
        &mut self,
        now: Moment,
        by: SocketAddr,
        &Message { cluster, from, ref updates, .. }: &Message,
        quorum_size: u32,
    ) {
        if !updates.first().is_some_and(|listed| self.is_own_name(&listed.name)) {
            return;
        }
        match self.conflicts.record_claim(now, cluster, (by, from), quorum_size) {
            ClaimOutcome::Disputed => self.emit(Event::Disputed { cluster, by }),
            ClaimOutcome::Pending => {}
            ClaimOutcome::WrongCluster => {
                self.stop_with_fatal(Fatal::ForeignCluster { cluster, by });
            }
        }
    }

    /// Runs with each probe. Stops this node if its cluster is defunct. While a claim outranks our
    /// cluster, queries the claimant again.
    pub(super) fn check_cluster_conflicts(&mut self, now: Moment) {
        if let Some(fatal) = self.conflicts.confirm_defunct(now, &self.table) {
            self.stop_with_fatal(fatal);
        }
        if let Some((to, id)) = self.conflicts.outranking_claim_sender(now) {
            self.send_introduction(to, id);
        }
        self.send_check_joins(now);
    }
}
