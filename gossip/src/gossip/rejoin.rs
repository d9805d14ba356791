//! Rejoining after a restart: a node resumes the cluster of its roster, even if no other member is
//! running.

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::features::{KEPT_DIRECTORY, RESTARTED_WITH_WAL};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;

use super::dispatch::Verified;
use super::{Gossip, LifecyclePhase};
use crate::action::{Event, Fatal};
use crate::member::{Member, State, UNKNOWN_PORT};
use crate::pending_join::Rejoin;
use crate::protocol::message::{Body, Message, Refusal};
use crate::protocol::reject::Reject;
use crate::protocol::report::Report;
use crate::roster::{Roster, RosterEntry, RosterStatus};
use crate::timers::{Timer, Timers};

/// Long enough to declare a member dead, and then to exchange tables with another.
const OUTDATED_AFTER_RETURN: Duration = Duration::from_mins(1);

impl Gossip {
    /// The roster as it is now.
    pub fn roster(&self) -> Roster {
        let others = self.table.iter().filter(|member| !self.is_own_name(&member.name));
        let members = others.map(|member| RosterEntry {
            name: member.name.clone(),
            id: member.id,
            generation: member.generation,
            peer: member.peer,
            features: member.features,
            fate: match member.said {
                _ if member.is_name_reserved() => RosterStatus::Expected,
                State::Left => RosterStatus::Left,
                _ => RosterStatus::Removed,
            },
        });
        Roster { cluster: self.cluster, members: members.collect(), secret: self.secret_to_store() }
    }

    /// Makes this node rejoin the roster's cluster and no other, overriding its
    /// [`Start`](crate::Start). If no member replies, it enters the cluster by itself and considers
    /// all others dead until they make contact. It then counts as the creator only if it was the
    /// sole member. Call this before anything else.
    pub fn resume(&mut self, roster: Roster, brings_entries: bool, now: Moment) {
        self.resumed_as_voter = self.me().stores_votes();
        self.resume_secret(roster.secret.as_ref());
        let entries = if brings_entries { RESTARTED_WITH_WAL } else { 0 };
        let features = self.me().features | KEPT_DIRECTORY | entries;
        self.table.put(Member { features, ..self.me().clone() });
        (self.bootstrap.expected_nodes, self.own_proposed_cluster) = (0, ClusterId::NONE);
        self.phase = LifecyclePhase::Seeking { since: now };
        self.timers = Timers::new();
        self.timers.set(Timer::Join, now);
        self.pending_join.rejoin = Some(Rejoin { roster, first_attempt_at: None });
    }

    /// Notifies the roster's members that this node is replaying its WAL, during which it must not
    /// be [advanced](Self::advance). The datagram is a heartbeat from an unknown id, which versions
    /// without [`Event::Replaying`] ignore.
    pub fn announce_replay(&mut self, now: Moment) {
        for address in self.roster_addresses().collect::<Vec<_>>() {
            self.announce_replay_to(now, address, NodeId::NONE);
        }
        self.probe_old_members();
    }

    /// Whether this voter has not been advanced yet. Its start counter may not be on disk, so a
    /// member that listed it would take its next instance for a rollback.
    pub(super) fn is_replaying_voter(&self) -> bool {
        let rejoin = self.pending_join.rejoin.as_ref();
        self.me().stores_votes() && rejoin.is_some_and(|rejoin| rejoin.first_attempt_at.is_none())
    }

    /// Replaces [`Self::receive`] during the WAL replay. With a cluster key, a member accepts
    /// announcements only once this node has answered its challenge. A message from an old member
    /// stops this node, and everything else is dropped.
    pub fn receive_during_replay(&mut self, now: Moment, from: SocketAddr, datagram: &[u8]) {
        let Ok(Verified { message, .. }) = self.verify_and_decode(datagram) else { return };
        if message.to != self.id {
            return;
        }
        self.stop_for_old_sender(&message);
        if matches!(message.body, Body::Ping(_)) {
            self.announce_replay_to(now, from, message.from);
        }
    }

    /// Sends a long heartbeat that reports `loading`, as a member of the roster's cluster. Does
    /// nothing without a roster.
    fn announce_replay_to(&mut self, now: Moment, address: SocketAddr, id: NodeId) {
        let Some(cluster) = self.pending_join.rejoin.as_ref().map(|rejoin| rejoin.roster.cluster)
        else {
            return;
        };
        let report = Box::new(Report { loading: true, ..Report::default() });
        let body = Body::LongHeartbeat { sent: now, requests_lease: false, report };
        self.send_as_member_of(cluster, address, id, body, Vec::new());
    }

    /// Emits an event if the message is a [WAL replay announcement](Self::announce_replay).
    pub(super) fn detect_replay_announcement(&mut self, message: &Message) {
        if let Body::LongHeartbeat { report, .. } = &message.body
            && report.loading
            && let Some(known) = self.table.get(&message.from_name)
            && known.id != message.from
            && known.is_name_reserved()
        {
            self.emit(Event::Replaying { former: known.id });
        }
    }

    /// The last known addresses of the roster's members.
    pub(super) fn roster_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let expected = self.pending_join.rejoin.iter().flat_map(|rejoin| rejoin.roster.expected());
        expected.map(|listed| listed.peer).filter(|peer| *peer != self.own_peer_address)
    }

    /// Introduces this node to all known addresses, and enters the roster's cluster by itself once
    /// its members have had time to reply. Does nothing without a roster, or if a member has
    /// replied.
    pub(super) fn advance_rejoin(&mut self, now: Moment) {
        let has_found_cluster = self.has_chosen_cluster(now);
        let Some(Rejoin { roster, first_attempt_at }) =
            self.pending_join.rejoin.as_mut().filter(|_| !has_found_cluster)
        else {
            return;
        };
        let (cluster, was_alone) = (roster.cluster, roster.expected().next().is_none());
        let has_waited = now.since(*first_attempt_at.get_or_insert(now)) >= self.config.create_wait;
        let addresses = self.join_addresses();
        if has_waited || was_alone && !self.has_seed_names {
            self.resumed_as_only_member = was_alone;
            self.own_proposed_cluster = if was_alone { cluster } else { ClusterId::NONE };
            self.enter_bootstrapped_cluster(now, cluster, self.locator_request.with_defaults());
        }
        // Members reply to this even during a name conflict check. It also reaches members that
        // have just entered the cluster by themselves.
        for address in addresses {
            self.send_introduction(address, NodeId::NONE);
        }
    }

    /// Adds the roster's members to the table as dead or left, as updates that any other update
    /// overrides. Emits no events, and disseminates only our own entry.
    pub(super) fn load_roster_members(&mut self, now: Moment, roster: Roster) {
        for RosterEntry { name, id, generation, peer, features, fate } in roster.members {
            let (state, said) = match fate {
                RosterStatus::Expected => (State::Dead, State::Joining),
                RosterStatus::Left => (State::Left, State::Left),
                RosterStatus::Removed => (State::Left, State::Joining),
            };
            let unknown = SocketAddr::new(peer.ip(), UNKNOWN_PORT);
            let update = Member {
                name,
                id,
                generation,
                incarnation: 0,
                state,
                said,
                peer,
                client: unknown,
                cluster_client: unknown,
                admin: unknown,
                zone: String::new(),
                features,
                since: now,
                ..self.me().clone()
            };
            if self
                .table
                .get(&update.name)
                .is_none_or(|known| update.cmp_instance(known) == Ordering::Greater)
            {
                self.table.put(update);
            }
        }
        self.requeue_own_update(now);
    }

    /// Whether this node has rejoined its cluster and is waiting for members known only from the
    /// roster. They may all have new addresses, which only the seeds' names lead to. The caller
    /// should resolve those and [set them](Self::set_seeds) about every second.
    pub fn seeks_former_members(&self) -> bool {
        self.phase == LifecyclePhase::Member
            && self.me().said == State::Joining
            && self.table.iter().any(is_missing)
    }

    /// Runs with each probe: introduces this node to a few of the members that it seeks. They may
    /// have entered the cluster by themselves too, and then send no more joins.
    pub(super) fn contact_former_members(&mut self) {
        if !self.seeks_former_members() {
            return;
        }
        let missing =
            self.table.iter().filter(|it| is_missing(it) && !self.table.retired.contains(&it.id));
        let mut addresses: Vec<_> = missing.map(|member| member.peer).collect();
        let (drawn, _) = addresses.partial_shuffle(&mut self.rng, self.config.gossip_fanout);
        for address in drawn.iter().copied() {
            self.send_introduction(address, NodeId::NONE);
        }
    }

    /// Whether `cluster` differs from the roster's cluster. Emits an event if a seed is in it.
    pub(super) fn check_differs_from_roster(&mut self, cluster: ClusterId, by: SocketAddr) -> bool {
        let rejects_cluster = self
            .pending_join
            .rejoin
            .as_ref()
            .is_some_and(|rejoin| rejoin.roster.cluster != cluster);
        if rejects_cluster && self.seeds.contains(&by) {
            self.emit(Event::ForeignSeed { cluster, by });
        }
        rejects_cluster
    }

    /// Sets whether the cluster does without this node.
    pub fn set_own_retirement(&mut self, now: Moment, is_retired: bool) {
        if self.is_retired && !is_retired {
            self.outdated_until = now + OUTDATED_AFTER_RETURN;
        }
        self.is_retired = is_retired;
    }

    /// Whether the update is about a node that returns with stored entries, which the cluster
    /// neither waited for nor abandoned. This node then serves from an older roster, and would
    /// overwrite them. Elections protect a durable voter's entries, but only from a node that has
    /// resumed its own votes: any other may serve in a new era.
    pub(super) fn has_resumed_without_member(&self, update: &Member) -> bool {
        if update.stores_votes() && self.resumed_as_voter && !self.resumed_as_only_member {
            return false;
        }
        // A retired node serves nothing, and has missed the joins since its retirement.
        if self.is_retired {
            return false;
        }
        let comes_back =
            update.state == State::Joining && update.features & RESTARTED_WITH_WAL != 0;
        comes_back && self.me().said != State::Joining && self.table.get(&update.name).is_none()
    }

    /// Keeps a cache node apart from a node of another kind that has the same cluster id. No member
    /// has admitted one of them: it has entered the cluster of its roster by itself.
    ///
    /// The driver compares `--cache` with the roster, so a node that lists other members is right.
    pub(super) fn check_cache_mode(
        &mut self,
        by: SocketAddr,
        message: &Message,
    ) -> Result<(), Reject> {
        let differs = |it: &&Member| it.state.is_live() && it.is_cache() != self.me().is_cache();
        let Some(other) = message.updates.iter().find(differs) else { return Ok(()) };
        let (theirs, ours) = (other.protocol, self.me().protocol);
        if self.roster().expected().next().is_none() {
            self.stop_with_fatal(Fatal::Version { theirs, ours });
        } else if !matches!(message.body, Body::Refuse(_)) {
            let me = vec![self.me().clone()];
            self.send(by, message.from, Body::Refuse(Refusal::NotInRoster), me);
        }
        Err(Reject::Version { theirs, ours })
    }

    /// Prevents two parts of a cluster from merging if one has resumed from a stale roster, so that
    /// an operator decides whose data to keep. Returns whether that has consumed the message. If
    /// so, this node has either refused the sender or stopped with a fatal error.
    pub(super) fn prevent_stale_merge(&mut self, by: SocketAddr, message: &Message) -> bool {
        let is_unknown = |name| self.table.get(name).is_none();
        let mut updates = message.updates.iter();
        if self.resumed_as_only_member
            && self.table.live_count() == 1
            && updates.clone().any(|update| update.said == State::Alive && is_unknown(&update.name))
        {
            self.stop_with_fatal(Fatal::Outdated { by });
        } else if updates.any(|update| self.has_resumed_without_member(update))
            && is_unknown(&message.from_name)
        {
            self.refuse(by, message.from, Refusal::NotInRoster);
        } else if message.body == Body::Refuse(Refusal::NotInRoster)
            && message.to == self.id
            && self.me().said == State::Joining
        {
            self.stop_with_fatal(Fatal::Unlisted { by });
        } else {
            return false;
        }
        true
    }
}

/// Whether a member of the roster has not been heard of since this node started.
fn is_missing(member: &Member) -> bool {
    member.state == State::Dead && member.is_known_only_from_roster()
}
