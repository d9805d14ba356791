//! Consensus for one slot: a replica of its group, as a sans-IO state machine modeled on Raft.
//!
//! A slot is a small replicated state machine with one leader, an ordered sequence of changes and a
//! list of voters. Only a majority of its voters can migrate it. The safety argument is Raft's, but
//! there is no Raft log, and the state itself takes its place: a lagging follower catches up from
//! the leader's backlog or, if the backlog is too short, from a snapshot.
//!
//! The group never sees a key. The caller holds the entries, reports each change
//! ([`Group::append`]) and carries out the returned [`Effect`]s in order. The group has no clock:
//! the caller drives retransmissions and timeouts with [`Group::tick`].
//!
//! Elections begin with a pre-vote. A replica votes against a leader only after its lease grant to
//! that leader has expired ([`LeaseGrants`]), or the leader has resigned, which makes leases safe.
//! A [`Group`] that has permanently lost its majority recovers with [`Group::start_new_era`].
//!
//! A replica [with a disk](Group::enable_disk) waits for fsyncs as in Raft, and
//! [resumes](Group::from_disk) after a restart.

mod backlog;
mod commit;
mod creator;
mod disk;
mod effect;
mod election;
mod follower;
mod leader;
mod lease;
mod membership;
mod migration;
mod monotonic;
mod permits;
mod placeholder;
mod progress;
mod receive;
mod restart;
mod safeguards;
mod snapshot;
mod transfer;

#[cfg(test)]
mod tests;

pub use disk::{DiskMode, FsyncPoint};
pub use effect::{Effect, Lane};
pub use lease::LeaseGrants;
#[cfg(test)]
pub(crate) use lease::NeverExpiringGrants;
pub use migration::{Presence, Step};
pub use permits::{PermitWait, VOTERS_WITH_PERMITS_MAX};
pub use placeholder::{is_placeholder, placeholder_for};
pub use progress::{Cursor, Stage};
pub use safeguards::Safeguards;

use backlog::Backlog;
use creator::Creator;
use disk::Disk;
use election::Candidacy;
use leader::LeaderState;
use lease::AcknowledgedLeader;
use permits::Permits;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Config, Route, SlotMessage};
use piccolo_schema::time::Moment;
use placeholder::VoteReservation;
use transfer::ResignedTerm;

/// A wildcard ring digest: the receiver accepts the snapshot whatever its own ring is. A leaving
/// node uses it to send its slots to any available node.
pub const ANY_RING: u64 = 0;

/// How many terms a new era skips, since it starts without a majority. Unreachable replicas cannot
/// have started that many terms meanwhile, so versions never repeat.
const NEW_ERA_SKIPPED_TERMS: u32 = 256;

/// Once the sequence number reaches this, the next term restarts it at one. It is a quarter of the
/// range of sequence numbers.
const SEQ_RESET_THRESHOLD: u64 = 1 << 38;

/// One replica of one slot. A node has thousands, too many for the CPU cache, so the field order
/// matters: the first cache line has what every command reads, and what every message reads is
/// next.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[repr(C, align(64))]
pub struct Group {
    /// The version of the last change that this replica has, like Raft's last log index and term.
    last: Version,
    /// The version of the last change known to be committed, like Raft's commit index.
    committed: Version,
    term: Term,
    slot: Slot,
    /// This replica is a serving leader without followers. Cached because every command checks it.
    is_alone: bool,
    /// The entries up to `last` were discarded: see [`Self::discard_entries`].
    entries_discarded: bool,
    /// When the lease of this serving leader expires, as last computed. Zero forces a
    /// recomputation, and is the value whenever the replica does not serve.
    cached_lease_end: Moment,
    role: Role,
    /// The version of the change that carried the latest config.
    config_at: Version,
    /// The slot's recovery epoch, which rises when it recovers from a lost majority.
    era: Era,
    /// The latest config known, committed or not.
    config: Config,
    /// Allocated with the first read permit.
    permits: Option<Box<Permits>>,
    /// The leader to which this replica last acknowledged a change. Kept when the term rises,
    /// because that leader's lease may still rely on this replica.
    acknowledged_leader: Option<AcknowledgedLeader>,
    me: NodeId,
    /// The candidate that this replica voted for in `term`.
    voted_for: NodeId,
    /// Set from the moment this replica resigns in a leader transfer until it knows the next
    /// leader.
    resigned: Option<ResignedTerm>,
    /// The backlog of a large slot while this replica does not lead. A leader's backlog is in its
    /// `LeaderState`.
    follower_backlog: Option<Box<Backlog>>,
    /// No replica on this node has ever held the slot: this one may vote while it is empty.
    is_new_to_slot: bool,
    /// Whether a placeholder's change of the voters is known to other replicas.
    vote_reservation: VoteReservation,
    /// Settings that keep a shrinking group from losing acknowledged writes.
    safeguards: Safeguards,
    /// How much of this replica is durable; `None` if it is only in memory.
    disk: Option<Disk>,
}

/// The replica's Raft role, with the state that only this role needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Role {
    /// `leader` is [`NodeId::NONE`] while unknown. `staged_snapshot` is the id of the snapshot
    /// being received.
    Follower {
        leader: NodeId,
        staged_snapshot: Option<u64>,
    },
    Candidate(Box<Candidacy>),
    Leader(Box<LeaderState>),
    /// A leader too, which [is alone](Group::is_alone).
    Creator(Creator),
}

impl Group {
    /// Creates the first replica of a slot, which is the only voter and serves at once. Its
    /// versions start at `origin`. `highest_seen` is the highest era and term seen for this slot,
    /// if any.
    #[inline]
    pub fn create(
        me: NodeId,
        slot: Slot,
        origin: Version,
        highest_seen: Option<(Era, Term)>,
    ) -> Self {
        let (era, term) = match highest_seen {
            None => (Era::FIRST, origin.term),
            Some((era, term)) => {
                (era.next(me), origin.term.max(Term(term.0 + NEW_ERA_SKIPPED_TERMS)))
            }
        };
        let config = Config { version: 1, voters: vec![me], learners: Vec::new() };
        let first_change = Version { term, seq: origin.seq + 1 };
        Self {
            last: first_change,
            committed: first_change,
            is_alone: true,
            role: Role::Creator(Creator { first_change, slot_bytes: 0 }),
            config,
            voted_for: me,
            ..Self::new_empty(me, slot, era, term)
        }
    }

    /// Creates an empty replica in response to a leader's [`Body::Open`]. An earlier replica on
    /// this node may have voted in this term, so the new one counts as having voted for `leader`.
    /// It does not vote before the snapshot is complete.
    fn new_learner(me: NodeId, leader: NodeId, slot: Slot, era: Era, term: Term) -> Self {
        Self { voted_for: leader, ..Self::new_empty(me, slot, era, term) }
    }

    /// Creates a follower without data, config, vote or known leader.
    #[inline]
    fn new_empty(me: NodeId, slot: Slot, era: Era, term: Term) -> Self {
        Self {
            me,
            slot,
            era,
            term,
            voted_for: NodeId::NONE,
            acknowledged_leader: None,
            resigned: None,
            last: Version::ZERO,
            committed: Version::ZERO,
            config: Config::default(),
            permits: None,
            config_at: Version::ZERO,
            role: Role::Follower { leader: NodeId::NONE, staged_snapshot: None },
            is_alone: false,
            cached_lease_end: Moment(0),
            entries_discarded: false,
            follower_backlog: None,
            is_new_to_slot: false,
            vote_reservation: VoteReservation::Replicated,
            safeguards: Safeguards::default(),
            disk: None,
        }
    }

    /// The slot that this is a replica of.
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// The slot's recovery epoch, which rises after a lost majority. It is compared before the
    /// term.
    pub fn era(&self) -> Era {
        self.era
    }

    /// This replica's current Raft term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The version of the last change that this replica holds; zero if it holds nothing.
    pub fn last(&self) -> Version {
        if self.entries_discarded { Version::ZERO } else { self.last }
    }

    /// The last change known to be committed.
    pub fn committed(&self) -> Version {
        self.committed
    }

    /// The voters and learners in the latest config known, committed or not.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether this replica is a serving leader without followers, so that a change commits at
    /// once.
    #[inline]
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// The version of the change that carried the latest known config.
    #[inline]
    pub fn config_at(&self) -> Version {
        self.config_at
    }

    /// Touches the memory that handling a message needs, so that the cache misses of many replicas
    /// overlap. The returned number is meaningless.
    #[inline]
    pub fn prefetch(&self) -> u64 {
        let leader_state = match &self.role {
            Role::Leader(leader_state) => {
                leader_state.prefetch()
                    ^ self.config.voters.first().map_or(0, |voter| voter.0 as u64)
            }
            Role::Follower { .. } | Role::Candidate(_) | Role::Creator(_) => 0,
        };
        // One field from each cache line.
        let lines = [
            self.last.seq,
            self.config_at.seq,
            self.config.version.into(),
            self.me.0 as u64,
            self.is_new_to_slot.into(),
            self.disk.is_some().into(),
        ];
        lines.into_iter().fold(leader_state, |all, line| all ^ line)
    }

    /// The memory outside this struct that a leader needs for each change, for a caller that has
    /// prefetch instructions. Unlike [`Self::prefetch`], this does not wait for that memory.
    #[inline]
    pub fn leader_memory(&self) -> Option<(&impl Sized, &[NodeId])> {
        let Role::Leader(leader_state) = &self.role else { return None };
        Some((&**leader_state, &self.config.voters))
    }

    /// Whether this replica leads the slot, serving or not.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_) | Role::Creator(_))
    }

    /// Whether this replica holds the slot's data and is a voter in its latest config.
    pub fn has_vote(&self) -> bool {
        self.config.has_voter(self.me) && self.last() > Version::ZERO
    }

    /// Whether commands may be executed here now: this replica leads, has committed a change of its
    /// own term, and has no leader transfer in progress.
    pub fn serves(&self) -> bool {
        match &self.role {
            Role::Leader(leader_state) => {
                leader_state.transfer.is_none() && self.committed.term == self.term
            }
            Role::Creator(_) => true,
            Role::Follower { .. } | Role::Candidate(_) => false,
        }
    }

    /// Whether commands should wait here, because this replica is about to serve or about to learn
    /// the new leader.
    pub fn should_hold_commands(&self) -> bool {
        match &self.role {
            Role::Leader(_) | Role::Creator(_) => !self.serves(),
            Role::Candidate(_) => true,
            Role::Follower { leader, .. } => {
                !leader.is_some() && self.voted_for.is_some() && self.voted_for != self.me
            }
        }
    }

    /// The leader, as far as this replica knows.
    pub fn leader(&self) -> NodeId {
        match &self.role {
            Role::Leader(_) | Role::Creator(_) => self.me,
            Role::Candidate(_) => NodeId::NONE,
            Role::Follower { leader, .. } => *leader,
        }
    }

    /// The slot's leader with its era and term, as this replica knows them.
    pub fn route(&self) -> Route {
        Route { slot: self.slot, era: self.era, term: self.term, leader: self.leader() }
    }

    /// The version that the next change gets.
    #[inline]
    pub fn next_version(&self) -> Version {
        Version { term: self.term, seq: self.last_seq() + 1 }
    }

    /// The sequence number after which the next change is numbered. The sequence number continues
    /// across terms, so that no version repeats after a leader change or after the slot is
    /// recreated empty. It restarts only if it could run out.
    #[inline]
    fn last_seq(&self) -> u64 {
        let runs_out = self.last.seq >= SEQ_RESET_THRESHOLD && self.last.term != self.term;
        if runs_out { 0 } else { self.last.seq }
    }

    /// Records and commits a change that the caller made while [`Self::is_alone`].
    ///
    /// # Panics
    ///
    /// The replica is not alone, or `version` is not a new version of a term it has reached.
    #[inline]
    pub fn advance_alone(&mut self, version: Version) {
        assert!(self.is_alone, "a commit needs a quorum");
        self.advance_last_and_commit(version);
    }

    /// Becomes a follower of `leader` in `term`, which must not be lower. Drops any staged snapshot
    /// and the cached lease, shrinks a leader's backlog, and clears the vote if the term rises.
    fn become_follower(&mut self, term: Term, leader: NodeId, out: &mut Vec<Effect>) {
        self.drop_staged_snapshot(out);
        if term > self.term {
            self.voted_for = NodeId::NONE;
        }
        self.advance_term(term);
        self.is_alone = false;
        self.cached_lease_end = Moment(0);
        self.shrink_backlog_for_follower();
        self.role = Role::Follower { leader, staged_snapshot: None };
    }

    /// Sends an acknowledgement with this replica's position and lease epoch. Also records that
    /// epoch if `to` is the acknowledged leader, since its lease may rely on it.
    fn send_ack(&mut self, to: NodeId, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        let epoch = grants.epoch(to);
        if let Some(acknowledged_leader) = &mut self.acknowledged_leader
            && acknowledged_leader.leader == to
        {
            acknowledged_leader.epoch = acknowledged_leader.epoch.max(epoch);
        }
        self.fsync_new_term_or_config();
        let config = self.config.version;
        let body = Body::Ack { last: self.last(), member: true, epoch, config };
        self.send(to, Lane::Ordinary, body, out);
    }

    /// Sends this follower's position to `leader`, the leader according to the routes. Call it
    /// after a reconnect or a long silence. A leader whose config lacks this replica dismisses it.
    /// Does nothing if this replica leads, or `leader` is this node.
    pub fn report_position_to(
        &mut self,
        leader: NodeId,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        if !self.is_leader() && leader != self.me {
            self.send_ack(leader, grants, out);
        }
    }

    /// Makes a follower enter a higher `term`, and tells its leader, which then steps down. Does
    /// nothing unless `term` is higher and this replica is a follower that knows its leader.
    pub fn depose_leader(&mut self, term: Term, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) {
        let leader = self.leader();
        if term > self.term && !self.is_leader() && leader.is_some() {
            self.become_follower(term, NodeId::NONE, out);
            self.send_ack(leader, grants, out);
        }
    }

    /// Emits a `Send` effect for a message with this replica's slot, era and term.
    fn send(&self, to: NodeId, lane: Lane, body: Body, out: &mut Vec<Effect>) {
        self.send_in_term(self.term, to, lane, body, out);
    }

    /// Emits a `Send` effect for a message that carries `term` instead of the current term.
    fn send_in_term(&self, term: Term, to: NodeId, lane: Lane, body: Body, out: &mut Vec<Effect>) {
        let message = SlotMessage { slot: self.slot, era: self.era, term, body };
        out.push(Effect::Send { to, lane, message });
    }

    /// Recovers from a lost majority: becomes the leader and only voter of a new era, with the data
    /// that this replica holds. Writes that only the lost voters held are gone, which the caller
    /// must report. `highest_seen` is the highest era and term seen for this slot.
    pub fn start_new_era(&mut self, highest_seen: (Era, Term), out: &mut Vec<Effect>) {
        let (era, term) = highest_seen.max((self.era, self.term));
        self.era = era.next(self.me);
        self.advance_term(Term(term.0.max(self.term.0) + NEW_ERA_SKIPPED_TERMS));
        let version = self.config.version + 1;
        self.config = Config { version, voters: vec![self.me], learners: Vec::new() };
        self.config_at = Version::ZERO;
        self.entries_discarded = false;
        self.vote_reservation = VoteReservation::Replicated;
        self.abandon_unreplicated_writes(out);
        self.become_leader(NodeId::NONE, out);
    }

    /// Becomes leader of the current term. After a leader transfer, `transferred_from` is the old
    /// leader, which is known to be at the same position as this replica. Emits `Leads`, appends
    /// the term's first change (a no-op, or the config if it passed a vote on), and probes the
    /// other members.
    fn become_leader(&mut self, transferred_from: NodeId, out: &mut Vec<Effect>) {
        self.drop_staged_snapshot(out);
        self.voted_for = self.me;
        self.acknowledged_leader = None;
        self.resigned = None;
        self.cached_lease_end = Moment(0);
        let others: Vec<NodeId> = self.other_members().collect();
        let leader_state = LeaderState::new(&others, transferred_from, self.last);
        self.role = Role::Leader(Box::new(LeaderState {
            backlog: self.take_backlog_for_leader(),
            ..leader_state
        }));
        out.push(Effect::Leads);
        if self.vote_reservation == VoteReservation::PassedToSuccessor {
            self.replicate_config(out);
        } else {
            self.append_change(ChangeKind::Empty, None, out);
        }
        for node in others {
            if node != transferred_from {
                self.send_empty_append(node, out);
            }
        }
    }

    /// Gives the change the next version and replicates it.
    fn append_change(
        &mut self,
        kind: ChangeKind,
        behind_cursor: leader::SnapshotCursorFilter<'_>,
        out: &mut Vec<Effect>,
    ) {
        let change = Change { version: self.next_version(), kind };
        self.replicate(change, behind_cursor, out);
    }
}
