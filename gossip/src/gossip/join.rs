//! Joining a cluster: the newcomer's requests, and its admission or refusal by a member.

use std::cmp::Ordering;
use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;

use crate::action::{Event, Fatal};
use crate::gossip::merge::Source;
use crate::gossip::{Gossip, Phase};
use crate::member::{Member, State};
use crate::protocol::message::{Body, Refusal};
use crate::protocol::reject::Reject;
use crate::timers::Timer;

/// Maximum number of seeds and bootstrap nodes contacted in one join attempt.
const JOINS_PER_ATTEMPT_MAX: usize = 24;

/// Maximum number of other bootstrap nodes listed in a join. They are listed so that nodes that
/// share only one seed find each other.
const LISTED_NODES_MAX: usize = 8;

/// How many attempts a starting node makes within `create_wait`.
const ATTEMPTS_PER_WAIT: u32 = 5;

impl Gossip {
    /// `--create`: pings the seeds to check for an existing cluster, and creates one after the
    /// wait.
    pub(crate) fn try_create(&mut self, now: Moment) {
        let Phase::Creating { until } = self.phase else { return };
        let until = until.unwrap_or(now + self.config.create_wait);
        if self.seeds.is_empty() || now >= until {
            return self.enter(now, self.own_cluster);
        }
        self.phase = Phase::Creating { until: Some(until) };
        for seed in self.seeds.clone() {
            self.ping(now, seed, NodeId::NONE);
        }
        let next = now + self.config.create_wait / ATTEMPTS_PER_WAIT;
        self.timers.set(Timer::Create, next.min(until));
    }

    /// `--join`: sends joins to the seeds and to other nodes without a cluster. Retries forever.
    pub(crate) fn try_join(&mut self, now: Moment) {
        let Phase::Seeking { since } = self.phase else { return };
        self.request_seed_resolution();
        self.drop_silent_bootstrap_nodes(now);
        self.advance_bootstrap(now);
        self.advance_rejoin(now);
        if self.cluster.is_some() {
            return;
        }
        self.bootstrap.contacted.clear();
        self.send_joins(now);
        let is_starting = now.since(since) < self.config.create_wait;
        let wait = self.config.create_wait / ATTEMPTS_PER_WAIT;
        let next = if is_starting { wait } else { self.config.join_retry };
        let next = self.with_jitter(next);
        self.timers.set(Timer::Join, now + next);
    }

    /// The addresses of all nodes that may know of a cluster.
    pub(crate) fn join_addresses(&self) -> Vec<SocketAddr> {
        let mut addresses: Vec<_> = self.seeds.clone();
        addresses.extend(self.bootstrap.addresses().chain(self.roster_addresses()));
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// Sends joins to the chosen cluster and to a random sample of the other known addresses.
    pub(crate) fn send_joins(&mut self, now: Moment) {
        let mut addresses = self.join_addresses();
        let wanted = self.wanted_cluster(now);
        if let Some(choice) = self.chosen(now) {
            addresses.retain(|address| *address != choice.by);
            self.send_join(choice.by, choice.id, wanted);
        }
        let (drawn, _) = addresses.partial_shuffle(&mut self.rng, JOINS_PER_ATTEMPT_MAX);
        for to in drawn.iter().copied() {
            self.send_join(to, NodeId::NONE, wanted);
        }
    }

    /// Requests to join the cluster `wanted`. If that is none, queries the receiver for its
    /// cluster.
    pub(crate) fn send_join(&mut self, to: SocketAddr, to_id: NodeId, wanted: ClusterId) {
        let join = self.bootstrap.join(self.expect, false, wanted);
        let updates = self.join_updates();
        self.send(to, to_id, Body::Join(join), updates);
    }

    /// The updates for a join: this node, and a few of the bootstrap nodes that it has found.
    pub(crate) fn join_updates(&mut self) -> Vec<Member> {
        let mut bootstrap_nodes: Vec<Member> = self.bootstrap.members().collect();
        let (drawn, _) = bootstrap_nodes.partial_shuffle(&mut self.rng, LISTED_NODES_MAX);
        let mut updates = vec![self.me().clone()];
        updates.extend(drawn.iter().cloned());
        updates
    }

    /// Admits a newcomer, refuses it, or starts a name conflict check.
    pub(crate) fn admit(
        &mut self,
        now: Moment,
        from: SocketAddr,
        update: Member,
    ) -> Result<(), Reject> {
        let id = update.id;
        if self.is_us(&update.name) {
            self.refuse(from, id, Refusal::NameTaken(self.peer));
            return Ok(());
        }
        if self.has_resumed_without(&update) {
            self.refuse(from, id, Refusal::NotInRoster);
            return Ok(());
        }
        let versions = self.versions();
        if common_versions(versions, update.protocol).is_none() {
            self.refuse(from, id, Refusal::Version(versions));
            return Ok(());
        }
        let known = self.table.get(&update.name);
        let members_max = self.config.members_max;
        if known.is_none() && !self.table.has_room(members_max) {
            self.refuse(from, id, Refusal::Full(u32::try_from(members_max).unwrap_or(u32::MAX)));
            return Err(Reject::Full { members_max });
        }
        // A node that withdrew its join for another cluster, and then comes back, needs a new
        // generation.
        match known.filter(|known| known.id != id || known.said == State::Left) {
            Some(known) if known.state.is_live() && known.peer != update.peer => {
                let incumbent = known.id;
                self.start_name_check(now, incumbent, update, from);
                return Ok(());
            }
            Some(known) if update.cmp_instance(known) != Ordering::Greater => {
                let generation = known.generation;
                self.refuse(from, id, Refusal::Stale(generation));
                return Ok(());
            }
            Some(_) | None => {}
        }
        self.name_checks.end(id);
        self.resumed_alone = false;
        self.merge(now, id, vec![update], Source::Gossip);
        self.send_table((from, id), &Body::Welcome);
        Ok(())
    }

    /// Advertises this cluster to a newcomer, with the number of reachable members.
    pub(crate) fn advertise_cluster(&mut self, now: Moment, to: SocketAddr, id: NodeId) {
        let me = vec![self.me().clone()];
        self.send(to, id, Body::Claim(self.quorum_size(now)), me);
    }

    pub(crate) fn refuse(&mut self, to: SocketAddr, id: NodeId, why: Refusal) {
        self.send(to, id, Body::Refuse(why), Vec::new());
    }

    /// Handles one part of the table from the member that admits this node. This node enters the
    /// cluster only once it has that member's own entry. Otherwise newcomers that know only each
    /// other could take themselves for the whole cluster.
    pub(crate) fn handle_welcome(
        &mut self,
        now: Moment,
        by: NodeId,
        cluster: ClusterId,
        mut members: Vec<Member>,
    ) {
        let (sender, early) = std::mem::take(&mut self.early_welcome);
        members.extend(early.into_iter().filter(|_| sender == by).take(self.config.members_max));
        if !members.iter().any(|member| member.id == by) {
            self.early_welcome = (by, members);
            return self.timers.set_at_latest(Timer::Join, now + self.choice_wait());
        }
        self.enter(now, cluster);
        self.merge(now, by, members, Source::Table);
        self.rumors.add(&self.name, self.id);
        self.schedule_gossip(now);
    }

    /// Handles a refused join. A name or version refusal is fatal only if it comes from an address
    /// that this node was asked to contact or has found during the bootstrap.
    pub(crate) fn handle_refusal(
        &mut self,
        now: Moment,
        (from, id): (SocketAddr, NodeId),
        why: Refusal,
    ) {
        let is_join_address = self.join_addresses().contains(&from);
        match why {
            Refusal::NameTaken(_) | Refusal::Version(_) if !is_join_address => self.choice = None,
            Refusal::NameTaken(by) => self.fatal(Fatal::NameTaken { by }),
            Refusal::Version(theirs) => {
                let ours = self.me().protocol;
                self.fatal(Fatal::Version { theirs, ours });
            }
            Refusal::NotInRoster => self.fatal(Fatal::Unlisted { by: from }),
            Refusal::Stale(generation) => {
                let mut update = self.me().clone();
                update.generation = update.generation.max(generation.saturating_add(1));
                self.apply_update(now, update);
                self.send_join(from, id, self.wanted_cluster(now));
            }
            // Keep retrying: removing dead members makes room.
            Refusal::Full(members_max) => self.event(Event::Full { by: from, members_max }),
        }
    }
}

/// The intersection of two ranges of protocol versions, if it is not empty.
pub(crate) fn common_versions(a: (u16, u16), b: (u16, u16)) -> Option<(u16, u16)> {
    let (oldest, newest) = (a.0.max(b.0), a.1.min(b.1));
    (oldest <= newest).then_some((oldest, newest))
}

/// The sender's own update, which must come first in a join.
pub(crate) fn sender_update(from: NodeId, name: &str, updates: &[Member]) -> Option<Member> {
    let update = updates.first().filter(|update| update.id == from && update.name == name)?;
    (update.state < State::Suspect).then(|| update.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::{bootstrap_node, member};

    /// Otherwise a newcomer can recreate slots empty that the creator serves (3 of 2000 simulated
    /// clusters).
    #[test]
    fn a_node_enters_only_once_it_knows_the_admitting_member() {
        let mut gossip = bootstrap_node("c");
        gossip.handle_welcome(Moment(0), NodeId(1), ClusterId(7), vec![member("b", 2)]);
        assert_eq!(gossip.cluster(), ClusterId::NONE);
        gossip.handle_welcome(Moment(0), NodeId(1), ClusterId(7), vec![member("a", 1)]);
        assert_eq!((gossip.cluster(), gossip.members().count()), (ClusterId(7), 3));
    }
}
