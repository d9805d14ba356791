//! The member's side of a join: it admits the newcomer, refuses it, or first runs a
//! [name conflict check](crate::name_checks).

use std::cmp::Ordering;
use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Gossip;
use super::merge::UpdateSource;
use crate::member::{Member, State, common_versions};
use crate::name_checks::CheckStep;
use crate::protocol::message::{Body, Refusal};
use crate::protocol::reject::Reject;
use crate::succession::Succession;
use crate::timers::Timer;

impl Gossip {
    /// Admits a newcomer and sends it the table, refuses it, or starts a name conflict check. Of
    /// the refusals, only a full table is an error.
    pub(super) fn admit(
        &mut self,
        now: Moment,
        from: SocketAddr,
        update: Member,
    ) -> Result<(), Reject> {
        let id = update.id;
        if self.refuse_rollback((from, id), &update.name) {
            return Ok(());
        }
        if self.is_own_name(&update.name) {
            self.refuse(from, id, Refusal::NameTaken(self.own_peer_address));
            return Ok(());
        }
        if self.has_resumed_without_member(&update) {
            self.refuse(from, id, Refusal::NotInRoster);
            return Ok(());
        }
        let versions = self.versions();
        if common_versions(versions, update.protocol).is_none() {
            self.refuse(from, id, Refusal::Version(versions));
            return Ok(());
        }
        if self.refuse_if_old((from, id), update.features) {
            return Ok(());
        }
        let known = self.table.get(&update.name);
        let members_max = self.config.members_max;
        if known.is_none() && !self.table.has_room_for_member(members_max) {
            self.refuse(from, id, Refusal::Full(u32::try_from(members_max).unwrap_or(u32::MAX)));
            return Err(Reject::Full { members_max });
        }
        // A node that withdrew its join for another cluster, and then comes back, needs a new
        // generation.
        match known.filter(|known| known.id != id || known.said == State::Left) {
            Some(known) if known.state.is_live() && known.peer != update.peer => {
                if self.name_checks.start(now, known.id, update, from) {
                    self.advance_name_checks(now);
                }
                return Ok(());
            }
            Some(known)
                if Succession::of(&update, known) == Succession::ByPrecedence
                    && update.cmp_instance(known) != Ordering::Greater =>
            {
                let generation = known.generation;
                self.refuse(from, id, Refusal::StaleGeneration(generation));
                return Ok(());
            }
            Some(_) | None => {}
        }
        self.name_checks.end(id);
        let Some(update) = self.grant_or_refuse_name(now, from, update) else { return Ok(()) };
        self.resumed_as_only_member = false;
        self.merge(now, id, vec![update], UpdateSource::Gossip);
        self.send_table((from, id), &Body::Welcome(self.locator.clone()));
        Ok(())
    }

    /// Advertises this cluster to a newcomer, with the number of reachable members.
    pub(super) fn advertise_cluster(&mut self, now: Moment, to: SocketAddr, id: NodeId) {
        let me = vec![self.me().clone()];
        self.send(to, id, Body::MembershipClaim(self.conflicts.quorum_size(now)), me);
    }

    /// Sends a newcomer the refusal of its join, with the reason.
    pub(super) fn refuse(&mut self, to: SocketAddr, id: NodeId, why: Refusal) {
        self.send(to, id, Body::Refuse(why), Vec::new());
    }

    /// Runs the next step of every check that is due: probes the name's holder, or declares it dead
    /// and admits the newcomer. Then sets the timer for the next step.
    pub(super) fn advance_name_checks(&mut self, now: Moment) {
        while let Some(step) = self.name_checks.take_due_step(now, &self.table, &self.config) {
            match step {
                CheckStep::Probe(to, id) => self.ping_directly_and_indirectly(now, to, id),
                CheckStep::Replace { holder, newcomer, from } => {
                    self.stats.deaths += 1;
                    self.apply_update(now, Member { state: State::Dead, ..*holder });
                    // If the newcomer cannot be admitted after all, it retries and gets the reason.
                    drop(self.admit(now, from, *newcomer));
                }
            }
        }
        self.timers.set(Timer::NameCheck, self.name_checks.next_deadline());
    }

    /// Handles a member's ack to a ping sent at `pinged_at`: refuses the newcomers that want its
    /// name.
    pub(super) fn refuse_name_conflicts(&mut self, holder: NodeId, pinged_at: Moment) {
        let Some(by) = self.table.with_id(holder).map(|member| member.peer) else { return };
        for (to, newcomer) in self.name_checks.take_refused_newcomers(holder, pinged_at) {
            self.refuse(to, newcomer, Refusal::NameTaken(by));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::tests::single_node_cluster;
    use crate::member::tests::member;
    use crate::name_checks::NAME_CHECKS_MAX;

    #[test]
    fn name_checks_are_bounded() {
        let mut gossip = single_node_cluster("me");
        gossip.apply_update(Moment(1), member("x", 1));
        for id in 0..NAME_CHECKS_MAX as u128 + 10 {
            let newcomer = Member { generation: 9, ..member("x", 1000 + id) };
            let from = newcomer.peer;
            if gossip.name_checks.start(Moment(2), NodeId(1), newcomer, from) {
                gossip.advance_name_checks(Moment(2));
            }
        }
        assert_eq!(gossip.name_checks.len(), NAME_CHECKS_MAX);
    }
}
