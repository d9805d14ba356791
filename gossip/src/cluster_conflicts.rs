//! Conflicts between clusters: if two clusters list the same node, the one with a quorum wins. Here
//! a cluster has a quorum if at least half of its members reply to heartbeats.
//!
//! A stray datagram never stops a node. A node that another cluster lists by name, or addresses by
//! a wrong id, introduces itself. The other side looks up the name, and replies whether it lists
//! that node (a claim) and how many of its own members it reaches. The node stops if, for some
//! time, it is claimed by a cluster that has a quorum and is no smaller than its own. If instead
//! most members of the other side now run in another cluster, the other side's cluster is defunct
//! and that side stops. Of two halves, the one that was paused loses.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::{Event, Fatal};
use crate::gossip::Gossip;
use crate::gossip::join::sender_update;
use crate::member::{Member, State};
use crate::protocol::message::{Body, Message};
use crate::protocol::reject::Reject;

/// What this node knows about other clusters.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterConflicts {
    /// Our members whose names now run in another cluster.
    moved: BTreeMap<String, Sighting>,
    /// By the name of a live member: the addresses of other clusters' nodes that have the same
    /// name, and when each was first seen.
    namesakes: BTreeMap<String, Vec<(SocketAddr, Moment)>>,
    /// The current claim on this node that outranks our own cluster, if any.
    outranking_claim: Option<OutrankingClaim>,
    /// While this node has no quorum: the cluster in which most of our members now run, a member of
    /// it, and for how many consecutive probes that has been so.
    defunct: Option<(ClusterId, SocketAddr, u32)>,
    /// For each other member, until when it is known to be reachable.
    reachable_until: Vec<Moment>,
    /// Until then, exactly half is no quorum: the other half may have restarted into a new cluster
    /// while this node was paused.
    ties_lost_until: Moment,
}

#[derive(Clone, Debug)]
struct Sighting {
    cluster: ClusterId,
    seen_at: Moment,
    /// The id of the dead instance in our cluster.
    id: NodeId,
}

/// A claim by a cluster that lists this node, has a quorum, and reaches no fewer members than this
/// node does.
#[derive(Clone, Copy, Debug)]
struct OutrankingClaim {
    cluster: ClusterId,
    by: (SocketAddr, NodeId),
    /// How many times the claim was made, counting only those at least [`CLAIM_SPACING`] apart.
    times: u32,
    last: Moment,
}

impl OutrankingClaim {
    fn is_expired(&self, now: Moment) -> bool {
        now.since(self.last) > CLAIM_TTL
    }
}

/// How long a member's sighting in another cluster counts. Long enough to ping each of a few dead
/// members several times.
const SIGHTING_TTL: Duration = Duration::from_mins(1);

/// A member that stays live this long after its name was seen in another cluster is a different
/// node that merely has the same name.
const NAMESAKE_AFTER: Duration = Duration::from_mins(1);

/// Maximum number of namesakes remembered per member; the newest are kept.
const NAMESAKES_MAX: usize = 8;

/// The minimum time between two claims that both count, and how many claims stop this node. Less
/// than a second proves nothing: our own members may not have replied yet after a join or a pause,
/// and the other cluster may not have noticed its own pause.
const CLAIM_SPACING: Duration = Duration::from_millis(300);
const CLAIMS_TO_STOP: u32 = 6;

/// For how many consecutive probe intervals our cluster must look defunct. After a pause, a node
/// reaches no member for the 100 ms until its next heartbeat.
const PROBES_TO_STOP: u32 = 3;

/// After a pause this long, the other members may have abandoned this node and its cluster. With
/// the defaults, no shorter pause gets a node declared dead.
const PAUSE_LONG: Duration = Duration::from_secs(3);

/// Time after a long pause in which other nodes make contact and this node learns what it missed.
const TIES_LOST_FOR: Duration = Duration::from_secs(10);

/// A claim expires if it is not repeated for this long.
const CLAIM_TTL: Duration = Duration::from_secs(5);

impl Gossip {
    /// Sets, for each other member that counts toward the quorum, until when it is known to be
    /// reachable; zero if it is not. If another cluster lists this node too, this decides which
    /// side stops. Member states are no evidence, because after a pause all members still look
    /// alive.
    pub fn set_reachable_until(&mut self, reachable_until: Vec<Moment>) {
        self.conflicts.reachable_until = reachable_until;
    }

    /// Records a pause of this node. After a long one, it loses ties for a while.
    pub(crate) fn record_pause(&mut self, now: Moment, pause: Duration) {
        if pause >= PAUSE_LONG {
            self.conflicts.ties_lost_until = now + TIES_LOST_FOR;
        }
    }

    /// The number of reachable members, including this node; zero if they are not a quorum.
    pub(crate) fn quorum_size(&self, now: Moment) -> u32 {
        let reachable_until = &self.conflicts.reachable_until;
        let quorum_size = 1 + reachable_until.iter().filter(|until| now < **until).count();
        let members = 1 + reachable_until.len();
        let tied = 2 * quorum_size == members && now >= self.conflicts.ties_lost_until;
        if 2 * quorum_size > members || tied { quorum_size as u32 } else { 0 }
    }

    /// Handles a message from a member of another cluster.
    pub(crate) fn handle_foreign_message(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let Message { cluster, to, ref updates, .. } = *message;
        match (&message.body, sender_update(message.from, &message.from_name, updates)) {
            (Body::Claim(quorum_size), _) if to == self.id => {
                self.handle_claim(now, cluster, (from, message.from), updates, *quorum_size);
            }
            (Body::Ping(_), Some(update)) if to == self.id => {
                self.handle_introduction(now, from, cluster, &update);
                // Not rejected: it may have changed a member, and a rejected message changes none.
                return Ok(());
            }
            // Any other message, including a claim or introduction meant for an earlier instance. A
            // ping without a target id means that this node is one of the sender's seeds.
            (body, _) if matches!(body, Body::Ping(_)) || self.is_listed_by_sender(to, updates) => {
                self.introduce(from, message.from);
            }
            _ => {}
        }
        Err(Reject::ForeignCluster { cluster })
    }

    /// Whether the sender lists this node, or the previous node at our address, as its member.
    fn is_listed_by_sender(&self, to: NodeId, updates: &[Member]) -> bool {
        let counts = |update: &Member| update.state != State::Left && self.is_us(&update.name);
        to.is_some() || updates.iter().any(counts)
    }

    /// Sends a ping with our own entry as its only update.
    pub(crate) fn introduce(&mut self, to: SocketAddr, id: NodeId) {
        let sequence = self.probing.next_sequence();
        let me = vec![self.me().clone()];
        self.send(to, id, Body::Ping(sequence), me);
    }

    /// Handles the introduction of a node from another cluster. If that node is also one of our
    /// members, one of the two clusters is a mistake or defunct.
    fn handle_introduction(
        &mut self,
        now: Moment,
        from: SocketAddr,
        cluster: ClusterId,
        update: &Member,
    ) {
        self.record_namesake(now, update);
        let listed = self.table.get(&update.name);
        let Some(listed) = listed.filter(|listed| self.is_same_node(listed, update)).cloned()
        else {
            if self.seeds.contains(&from) {
                self.event(Event::ForeignSeed { cluster, by: from });
            }
            return;
        };
        if listed.id == update.id {
            return self.remove_foreign_member(now, listed);
        }
        self.record_sighting(now, &listed, cluster);
        if self.is_defunct(now, cluster) {
            if self.conflicts.defunct.is_none_or(|(other, ..)| other != cluster) {
                self.conflicts.defunct = Some((cluster, from, 0));
            }
            return;
        }
        self.event(Event::Disputed { cluster, by: from });
        self.send(from, update.id, Body::Claim(self.quorum_size(now)), vec![listed]);
    }

    /// Records that a node of another cluster has the name of a live member at a different address.
    fn record_namesake(&mut self, now: Moment, update: &Member) {
        let namesakes = &mut self.conflicts.namesakes;
        namesakes.retain(|name, _| self.table.get(name).is_some());
        let Some(listed) = self.table.get(&update.name) else { return };
        let elsewhere =
            listed.state.is_live() && listed.id != update.id && listed.peer != update.peer;
        if elsewhere {
            let known = namesakes.entry(update.name.clone()).or_default();
            if !known.iter().any(|(peer, _)| *peer == update.peer) {
                known.truncate(NAMESAKES_MAX - 1);
                known.insert(0, (update.peer, now));
            }
        }
    }

    /// Whether our member is, or was, the node with its name in the other cluster. That is so if it
    /// has the same id; or the same address, which makes it the newer instance whatever the clocks
    /// say; or if it is a newer instance elsewhere, unless the two run or ran side by side.
    fn is_same_node(&self, listed: &Member, update: &Member) -> bool {
        let moved = || {
            let later = update.cmp_instance(listed) == Ordering::Greater;
            later && !listed.state.is_live() && !self.is_namesake(listed, update)
        };
        listed.is_expected() && (listed.id == update.id || listed.peer == update.peer || moved())
    }

    fn is_namesake(&self, listed: &Member, update: &Member) -> bool {
        let known = self.conflicts.namesakes.get(&update.name);
        known.into_iter().flatten().any(|(peer, since)| {
            *peer == update.peer && listed.since.since(*since) >= NAMESAKE_AFTER
        })
    }

    /// Removes a member whose id is in another cluster. An instance enters only one cluster, so it
    /// was admitted here by a join that arrived after it had entered the other.
    fn remove_foreign_member(&mut self, now: Moment, listed: Member) {
        self.apply_update(now, Member { state: State::Left, ..listed });
    }

    /// Records that a member's name now runs in another cluster, and declares its instance here
    /// dead.
    fn record_sighting(&mut self, now: Moment, listed: &Member, cluster: ClusterId) {
        let moved = &mut self.conflicts.moved;
        moved.retain(|name, _| self.table.get(name).is_some());
        moved.insert(listed.name.clone(), Sighting { cluster, seen_at: now, id: listed.id });
        if listed.state.is_live() {
            self.stats.deaths += 1;
            self.apply_update(now, Member { state: State::Dead, ..listed.clone() });
        }
    }

    /// Returns how many members now run only in `cluster`, and how many members there are.
    fn count_moved(&self, now: Moment, cluster: ClusterId) -> (usize, usize) {
        let members = || self.table.iter().filter(|member| member.state != State::Left);
        let lives_there = |member: &&Member| {
            self.conflicts.moved.get(&member.name).is_some_and(|moved| {
                let fresh = now.since(moved.seen_at) < SIGHTING_TTL;
                moved.cluster == cluster && moved.id == member.id && fresh
            })
        };
        let dead = members().filter(|member| !member.state.is_live());
        (dead.filter(lives_there).count(), members().count())
    }

    /// Whether our cluster looks defunct: it has no quorum, and most members now run in `cluster`.
    /// A cluster with a quorum is not defunct, since it may lead slots recovered from those
    /// members.
    fn is_defunct(&self, now: Moment, cluster: ClusterId) -> bool {
        let (moved, members) = self.count_moved(now, cluster);
        let tied = 2 * moved == members && now < self.conflicts.ties_lost_until;
        self.quorum_size(now) == 0 && (2 * moved > members || tied)
    }

    /// Handles a claim: a member of another cluster lists this node. If that cluster keeps having a
    /// quorum and no fewer reachable members than ours, this node is in the wrong cluster and
    /// stops.
    fn handle_claim(
        &mut self,
        now: Moment,
        cluster: ClusterId,
        by: (SocketAddr, NodeId),
        listed: &[Member],
        quorum_size: u32,
    ) {
        if !listed.first().is_some_and(|listed| self.is_us(&listed.name)) {
            return;
        }
        let before = self
            .conflicts
            .outranking_claim
            .filter(|outranking_claim| outranking_claim.cluster == cluster);
        if quorum_size == 0 || quorum_size < self.quorum_size(now) {
            if before.is_some() {
                self.conflicts.outranking_claim = None;
            }
            return self.event(Event::Disputed { cluster, by: by.0 });
        }
        let (times, last) = match before
            .filter(|outranking_claim| !outranking_claim.is_expired(now))
        {
            Some(before) if now.since(before.last) < CLAIM_SPACING => (before.times, before.last),
            Some(before) => (before.times + 1, now),
            None => (1, now),
        };
        self.conflicts.outranking_claim = Some(OutrankingClaim { cluster, by, times, last });
        if times >= CLAIMS_TO_STOP {
            self.fatal(Fatal::ForeignCluster { cluster, by: by.0 });
        }
    }

    /// Stops this node if its cluster has looked defunct for several consecutive probes.
    fn stop_if_defunct(&mut self, now: Moment) {
        let Some((cluster, by, times)) = self.conflicts.defunct else { return };
        if !self.is_defunct(now, cluster) {
            self.conflicts.defunct = None;
        } else if times + 1 < PROBES_TO_STOP {
            self.conflicts.defunct = Some((cluster, by, times + 1));
        } else {
            let (moved, members) = self.count_moved(now, cluster);
            self.fatal(Fatal::Over { cluster, by, moved, members });
        }
    }

    /// Runs with each probe. While a claim outranks our cluster, queries the claimant again.
    pub(crate) fn check_cluster_conflicts(&mut self, now: Moment) {
        self.stop_if_defunct(now);
        let Some(outranking_claim) = self.conflicts.outranking_claim else { return };
        if outranking_claim.is_expired(now) {
            self.conflicts.outranking_claim = None;
        } else {
            self.introduce(outranking_claim.by.0, outranking_claim.by.1);
        }
    }
}
