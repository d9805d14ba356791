//! The names of durable voters: a member refuses a node with another data directory until it may
//! take the name over, and a node with a rolled-back directory forever. The refused node waits.
//! A cache reserves the name of a process that may still run in the same way.

use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::merge::UpdateSource;
use super::{Gossip, LifecyclePhase};
use crate::action::Fatal;
use crate::member::{Member, State};
use crate::protocol::message::{Body, Message};
use crate::protocol::reject::{Malformed, Reject};
use crate::succession::{StartOrder, Succession};
use crate::takeovers::{NameFault, NameRefusal};

impl Gossip {
    /// Lets other data directories take over the names of `holders` until the given time. The
    /// caller must see a quorum, and know that every slot is served without them.
    pub fn allow_takeovers(&mut self, holders: Vec<NodeId>, until: Moment) {
        self.takeovers.replaceable = (holders, until);
    }

    /// The running nodes to which this member refuses the name of a durable voter.
    pub fn refused_nodes(&self, now: Moment) -> impl Iterator<Item = &NameRefusal> {
        let is_refused = move |refusal: &&NameRefusal| {
            refusal.is_recent(now) && self.table.with_id(refusal.id).is_none()
        };
        self.takeovers.sent.iter().filter(is_refused)
    }

    /// Why the members refuse this node its name, if they do.
    pub fn own_refusal(&self, now: Moment) -> Option<&NameRefusal> {
        let received = &self.takeovers.received;
        let applies = |refusal: &&NameRefusal| {
            (refusal.is_recent(now) || !self.cluster.is_some())
                && refusal.holder.takeovers() >= self.me().takeovers()
        };
        let latest = || received.iter().filter(applies).max_by_key(|refusal| refusal.repeated_at);
        received.rollbacks().next().or_else(latest)
    }

    /// Refuses the node if its start counter conflicts with that of the name's holder, or if it is
    /// a restart of such a node, whose counter may have caught up. Returns whether it did.
    pub(super) fn refuse_rollback(&mut self, (to, id): (SocketAddr, NodeId), name: &str) -> bool {
        let Some(holder) = self.table.get(name).filter(|it| it.stores_votes()) else {
            return false;
        };
        let Some(order) = StartOrder::of(id, holder.id) else { return false };
        let is_rolled_back = order == StartOrder::Conflicting
            || self.takeovers.sent.rollbacks().any(|it| id == it.id || id.follows(it.id));
        if is_rolled_back {
            self.send(to, id, Body::RefuseName(NameFault::RolledBack), vec![holder.clone()]);
        }
        is_rolled_back
    }

    /// Decides on a node's own update. Returns it, with a higher generation if this grants a
    /// takeover, or refuses the node.
    pub(super) fn grant_or_refuse_name(
        &mut self,
        now: Moment,
        from: SocketAddr,
        update: Member,
    ) -> Option<Member> {
        let is_reserved = |known: &&Member| Succession::of(&update, known) == Succession::Reserved;
        let Some(holder) = self.table.get(&update.name).filter(is_reserved).cloned() else {
            return Some(update);
        };
        let is_holder_absent = !holder.state.is_live() || holder.peer == update.peer;
        // An instance that already serves may have started eras, which would replace the cluster's.
        // In a cache, only the list of active nodes lets it serve.
        let has_served = update.said != State::Joining && !holder.is_cache();
        if is_holder_absent && !has_served && self.takeovers.is_replaceable(now, holder.id) {
            return Some(Member { generation: update.generation_taking_over(&holder), ..update });
        }
        let fault = NameFault::Reserved;
        self.send(from, update.id, Body::RefuseName(fault), vec![holder.clone()]);
        let refusal = NameRefusal::new(now, fault, holder, (from, update.id), self.cluster);
        self.takeovers.sent.record(refusal);
        None
    }

    /// Whether this node has just returned from retirement, and a member lists a running voter
    /// under the name of an absent `holder`.
    ///
    /// This node may have missed that the holder left, which the others have since forgotten. They
    /// reserve the name for the new voter in turn, so otherwise neither side would ever yield. This
    /// node adopts their entry, as a new node would. That is no takeover, so it displaces the
    /// holder at no other member.
    pub(super) fn is_reservation_outdated(
        &self,
        now: Moment,
        holder: &Member,
        update: &Member,
    ) -> bool {
        now < self.outdated_until
            && !holder.state.is_live()
            && update.state.is_live()
            && update.is_durable_voter()
    }

    /// Checks the name of a sender that considers itself a member, as one does that has resumed
    /// from a roster. Returns whether a refusal or a takeover has consumed the message.
    pub(super) fn intercept_namesake(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
    ) -> bool {
        let id = message.from;
        if self.refuse_rollback((from, id), &message.from_name) {
            return true;
        }
        let Some(holder) = self.table.get(&message.from_name) else { return false };
        let may_be_reserved = holder.is_durable_voter() || holder.is_cache();
        if !may_be_reserved || holder.id.directory() == id.directory() {
            return false;
        }
        let is_own = |it: &&Member| it.id == id && it.name == holder.name && it.state.is_live();
        let Some(update) = message.updates.iter().find(is_own) else {
            // Only the sender's entry shows whether it is an ordinary restart.
            if holder.is_cache() {
                return false;
            }
            // If it has taken the name over, it replies with its entry.
            self.send(from, id, Body::RefuseName(NameFault::Reserved), vec![holder.clone()]);
            return true;
        };
        let Some(granted) = self.grant_or_refuse_name(now, from, update.clone()) else {
            return true;
        };
        let is_takeover = granted.generation != update.generation;
        if is_takeover {
            self.merge(now, id, vec![granted], UpdateSource::Gossip);
            self.send_table((from, id), &Body::Table);
        }
        is_takeover
    }

    /// Handles a member's refusal of this node's name.
    pub(super) fn handle_name_refusal(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
        fault: NameFault,
    ) -> Result<(), Reject> {
        let holder = message.updates.first().filter(|holder| self.is_own_name(&holder.name));
        let holder = holder.ok_or(Reject::Malformed(Malformed::Update))?;
        let by = (from, message.from);
        let is_our_cluster = match self.phase {
            LifecyclePhase::Seeking { .. } => self.choose_cluster(now, by, message.cluster, false),
            _ => message.cluster == self.cluster,
        };
        if !is_our_cluster {
            return Err(Reject::ForeignCluster { cluster: message.cluster });
        }
        if fault == NameFault::Reserved && self.takeovers.is_rolled_back() {
            return Ok(());
        }
        let refusal = NameRefusal::new(now, fault, holder.clone(), by, message.cluster);
        self.takeovers.received.record(refusal);
        match fault {
            NameFault::RolledBack => self.confirm_rollback(),
            NameFault::Reserved => self.handle_reserved_name(now, by, holder),
        }
        Ok(())
    }

    fn handle_reserved_name(&mut self, now: Moment, by: (SocketAddr, NodeId), holder: &Member) {
        if self.phase != LifecyclePhase::Member {
            // The member may have missed this directory's takeover, and must not keep the voters
            // from resuming the cluster without it.
            if self.me().stores_votes() {
                self.pending_join.take_choice();
            }
        } else if self.me().takeovers() > holder.takeovers() {
            self.send_introduction(by.0, by.1);
        } else if self.resumed_as_only_member && self.table.live_count() == 1 {
            self.stop_with_fatal(Fatal::Outdated { by: by.0 });
        } else {
            self.merge(now, by.1, vec![holder.clone()], UpdateSource::Gossip);
        }
    }

    /// Runs with each probe: asks again for a name that was refused.
    pub(super) fn repeat_name_request(&mut self, now: Moment) {
        match self.own_refusal(now) {
            Some(NameRefusal { fault: NameFault::RolledBack, .. }) => self.confirm_rollback(),
            Some(&NameRefusal { address, id, .. }) => self.send_introduction(address, id),
            None => {}
        }
    }

    /// Shows the members that refused this node's directory that the node runs, which a delayed
    /// datagram of an earlier instance does not. Stops this node if it serves.
    pub(super) fn confirm_rollback(&mut self) {
        for refusal in self.takeovers.received.rollbacks().cloned().collect::<Vec<_>>() {
            let NameRefusal { cluster, address, id, holder, .. } = refusal;
            self.send_as_member_of(cluster, address, id, Body::ConfirmRollback, Vec::new());
            if self.me().said != State::Joining {
                self.stop_with_fatal(Fatal::Superseded { by: holder.peer });
            }
        }
    }

    /// Records that a node with a rolled-back directory runs.
    pub(super) fn record_rollback(&mut self, now: Moment, from: SocketAddr, message: &Message) {
        if let Some(holder) = self.table.get(&message.from_name).cloned() {
            let (node, fault) = ((from, message.from), NameFault::RolledBack);
            self.takeovers.sent.record(NameRefusal::new(now, fault, holder, node, self.cluster));
        }
    }
}
