//! Who DOES own a slot: one replica of its group, as a state machine.
//!
//! A slot is a small replicated state machine: one leader, an ordered sequence of changes, a list
//! of voters, and only its own majority can move it. This is Raft's safety argument with the log
//! replaced by the state itself: a follower that misses something is sent it from the backlog or,
//! if that does not reach, gets the slot again as a snapshot.
//!
//! The group never sees a key. The caller holds the entries, tells the group of each change
//! ([`Group::append`]) and carries out its [`Effect`]s in order. There is no clock in here: what
//! is due is asked for by [`Group::resume`].
//!
//! Elections ask before they stand; a vote waits until nobody counts on the voter any more
//! ([`Support`]), which makes leases safe. A [`Group`] whose majority is gone for good is brought
//! back by [`Group::revive`].

mod backlog;
mod config;
mod cursor;
mod effect;
mod election;
mod follower;
mod leader;
mod lease;
mod monotonic;
mod placeholder;
mod progress;
mod receive;
mod release;
mod safeguards;
mod snapshot;
mod step;
mod support;
mod transfer;

#[cfg(test)]
mod tests;

pub use cursor::Cursor;
pub use effect::{Effect, Lane};
pub use placeholder::{is_placeholder, placeholder_for};
pub use progress::Stage;
pub use safeguards::Safeguards;
pub use step::{Presence, Step};
pub use support::Support;
#[cfg(test)]
pub(crate) use support::Unbroken;

use backlog::Backlog;
use election::Candidacy;
use leader::Reign;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Config, Route, SlotMessage};
use piccolo_schema::time::Moment;
use placeholder::Reservation;
use support::Acknowledged;
use transfer::Resigned;

/// In place of a ring's digest: a snapshot of a node that leaves, which goes to whoever is there
/// and begins whatever ring the other end sees.
pub const ANY_RING: u64 = 0;

/// How far the term rises when a slot comes back in a new era without asking a majority: more
/// reigns than anybody unreachable can have begun meanwhile, so that versions never repeat.
const REVIVAL_TERMS: u32 = 256;

/// A number from which on the next term begins with one again: a quarter of those that there are.
const SEQ_KEPT_MAX: u64 = 1 << 38;

/// One replica of one slot. There are thousands, which no cache holds: what each command looks at
/// is in one line of it, and what each message looks at comes next.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[repr(C, align(64))]
pub struct Group {
    last: Version,
    committed: Version,
    term: Term,
    slot: Slot,
    /// Leads, serves, alone: a change needs nobody else. Kept apart because every command asks.
    alone: bool,
    /// Known to be supported as the leader until then; zero while that has to be worked out.
    leased: Moment,
    role: Role,
    /// The change that made the latest config.
    config_at: Version,
    era: Era,
    /// The latest config known, committed or not.
    config: Config,
    /// The leader that this replica last acknowledged a change to. Kept whatever terms are heard of
    /// since: that leader may still count on this replica.
    acknowledged: Option<Acknowledged>,
    me: NodeId,
    /// Whom this replica voted for in `term`.
    voted: NodeId,
    /// Led until it gave its term up, and knows nobody who leads since.
    resigned: Option<Resigned>,
    /// The entries up to `last` were given up: see [`Self::give_up`].
    void: bool,
    /// Of a large slot, while this replica does not lead. A leader's backlog is in its `Reign`.
    follower_backlog: Option<Box<Backlog>>,
    /// No replica on this node has ever held the slot: this one may vote while it is empty.
    never_held: bool,
    reservation: Reservation,
    safeguards: Safeguards,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Role {
    /// Follows `leader`, which is nobody while unknown. `aside` is the snapshot being built.
    Follower {
        leader: NodeId,
        aside: Option<u64>,
    },
    Candidate(Box<Candidacy>),
    Leader(Box<Reign>),
}

impl Group {
    /// The first replica of a slot: leads it alone and serves at once. Its changes are numbered
    /// from `origin` on, and `before` is the highest era and term heard of in this slot.
    pub fn create(me: NodeId, slot: Slot, origin: Version, before: Option<(Era, Term)>) -> Self {
        let (era, term) = match before {
            None => (Era::FIRST, origin.term),
            Some((era, term)) => (era.next(me), origin.term.max(Term(term.0 + REVIVAL_TERMS))),
        };
        let config = Config { version: 1, voters: vec![me], learners: Vec::new() };
        let mut group = Self::blank(me, slot, era, term);
        group.last = Version { term, ..origin };
        group.config = config;
        group.reign(NodeId::NONE, &mut Vec::new());
        group
    }

    /// A replica that holds nothing yet: the answer to [`Body::Open`] of a leader where there was
    /// none. Whatever it knew in an earlier life it may have voted for that leader, and it does not
    /// vote before the snapshot is whole.
    fn learn(me: NodeId, leader: NodeId, slot: Slot, era: Era, term: Term) -> Self {
        Self { voted: leader, ..Self::blank(me, slot, era, term) }
    }

    fn blank(me: NodeId, slot: Slot, era: Era, term: Term) -> Self {
        Self {
            me,
            slot,
            era,
            term,
            voted: NodeId::NONE,
            acknowledged: None,
            resigned: None,
            last: Version::ZERO,
            committed: Version::ZERO,
            config: Config::default(),
            config_at: Version::ZERO,
            role: Role::Follower { leader: NodeId::NONE, aside: None },
            alone: false,
            leased: Moment(0),
            void: false,
            follower_backlog: None,
            never_held: false,
            reservation: Reservation::Replicated,
            safeguards: Safeguards::default(),
        }
    }

    /// The slot.
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// The era, compared before the term.
    pub fn era(&self) -> Era {
        self.era
    }

    /// The term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The last change that this replica holds; zero if it holds nothing.
    pub fn last(&self) -> Version {
        if self.void { Version::ZERO } else { self.last }
    }

    /// The last change known to be held by a majority.
    pub fn committed(&self) -> Version {
        self.committed
    }

    /// The latest config known.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether this replica leads, serves, and needs nobody else for a change.
    #[inline]
    pub fn is_alone(&self) -> bool {
        self.alone
    }

    /// The change that brought the latest config that this replica knows.
    #[inline]
    pub fn config_at(&self) -> Version {
        self.config_at
    }

    /// Reads a part of all that a message to this replica needs, so that the memory of many
    /// replicas can be fetched at once. The number means nothing.
    #[inline]
    pub fn touch(&self) -> u64 {
        let reign = match &self.role {
            Role::Leader(reign) => {
                reign.touch() ^ self.config.voters.first().map_or(0, |voter| voter.0 as u64)
            }
            Role::Follower { .. } | Role::Candidate(_) => 0,
        };
        // One of each line of the cache.
        let lines =
            [self.last.seq, self.config_at.seq, self.config.version.into(), self.me.0 as u64];
        lines.into_iter().fold(reign, |all, line| all ^ line)
    }

    /// Whether this replica leads the slot, serving or not.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this replica holds the slot and has a vote in it, as far as it knows.
    pub fn has_vote(&self) -> bool {
        self.config.has_voter(self.me) && self.last() > Version::ZERO
    }

    /// Whether commands may be executed here now: it leads, has committed a change of its own
    /// term, and is not giving the slot away.
    pub fn serves(&self) -> bool {
        match &self.role {
            Role::Leader(reign) => reign.transfer.is_none() && self.committed.term == self.term,
            Role::Follower { .. } | Role::Candidate(_) => false,
        }
    }

    /// Whether commands are to wait here: this replica is about to serve, or about to learn who
    /// does.
    pub fn holds(&self) -> bool {
        match &self.role {
            Role::Leader(_) => !self.serves(),
            Role::Candidate(_) => true,
            Role::Follower { leader, .. } => !leader.is_some() && self.voted.is_some(),
        }
    }

    /// Who leads, as far as this replica knows.
    pub fn leader(&self) -> NodeId {
        match &self.role {
            Role::Leader(_) => self.me,
            Role::Candidate(_) => NodeId::NONE,
            Role::Follower { leader, .. } => *leader,
        }
    }

    /// The route that this replica can vouch for.
    pub fn route(&self) -> Route {
        Route { slot: self.slot, era: self.era, term: self.term, leader: self.leader() }
    }

    /// The version that the next change gets.
    #[inline]
    pub fn next_version(&self) -> Version {
        Version { term: self.term, seq: self.last_seq() + 1 }
    }

    /// Goes on from term to term, so that a version comes neither again in a slot that begins anew
    /// nor in one whose lead has moved; unless the numbers could run out.
    #[inline]
    fn last_seq(&self) -> u64 {
        let runs_out = self.last.seq >= SEQ_KEPT_MAX && self.last.term != self.term;
        if runs_out { 0 } else { self.last.seq }
    }

    /// Counts a change that the caller made while [`Self::is_alone`].
    ///
    /// # Panics
    ///
    /// The replica is not alone, or `version` is not a new version of a term it has reached.
    #[inline]
    pub fn advance_alone(&mut self, version: Version) {
        assert!(self.alone, "a commit needs a quorum");
        self.advance_last_and_commit(version);
    }

    fn follow(&mut self, term: Term, leader: NodeId, out: &mut Vec<Effect>) {
        self.drop_aside(out);
        if term > self.term {
            self.voted = NodeId::NONE;
        }
        self.advance_term(term);
        self.alone = false;
        self.leased = Moment(0);
        self.demote_backlog();
        self.role = Role::Follower { leader, aside: None };
    }

    /// States where this replica stands.
    fn answer(&mut self, to: NodeId, support: &dyn Support, out: &mut Vec<Effect>) {
        let epoch = support.epoch(to);
        if let Some(acknowledged) = &mut self.acknowledged
            && acknowledged.leader == to
        {
            acknowledged.epoch = acknowledged.epoch.max(epoch);
        }
        let config = self.config.version;
        let body = Body::Ack { last: self.last(), member: true, epoch, config };
        self.send(to, Lane::Ordinary, body, out);
    }

    /// States where this follower stands to `leader`, whom routes name: a link is new, or a
    /// while has passed without a word. A leader that has it in no config dismisses it.
    pub fn report_to(&mut self, leader: NodeId, support: &dyn Support, out: &mut Vec<Effect>) {
        if !self.is_leader() && leader != self.me {
            self.answer(leader, support, out);
        }
    }

    fn send(&self, to: NodeId, lane: Lane, body: Body, out: &mut Vec<Effect>) {
        self.send_as(self.term, to, lane, body, out);
    }

    fn send_as(&self, term: Term, to: NodeId, lane: Lane, body: Body, out: &mut Vec<Effect>) {
        let message = SlotMessage { slot: self.slot, era: self.era, term, body };
        out.push(Effect::Send { to, lane, message });
    }

    /// Leads again after the majority is gone, with what this replica holds, in a new era in
    /// which it is the only voter. Whatever a vanished voter alone held is lost: the caller says
    /// so loudly. `heard` is the highest era and term heard of in this slot.
    pub fn revive(&mut self, heard: (Era, Term), out: &mut Vec<Effect>) {
        let (era, term) = heard.max((self.era, self.term));
        self.era = era.next(self.me);
        self.advance_term(Term(term.0.max(self.term.0) + REVIVAL_TERMS));
        let version = self.config.version + 1;
        self.config = Config { version, voters: vec![self.me], learners: Vec::new() };
        self.config_at = Version::ZERO;
        self.void = false;
        self.reservation = Reservation::Replicated;
        self.abandon_unreplicated(out);
        self.reign(NodeId::NONE, out);
    }

    /// Becomes leader of the current term. `stood_for` is who gave it up, known to hold what this
    /// replica holds.
    fn reign(&mut self, stood_for: NodeId, out: &mut Vec<Effect>) {
        self.drop_aside(out);
        self.voted = self.me;
        self.acknowledged = None;
        self.resigned = None;
        self.leased = Moment(0);
        let others: Vec<NodeId> = self.others().collect();
        let reign = Reign::new(&others, stood_for, self.last);
        self.role = Role::Leader(Box::new(Reign { backlog: self.promote_backlog(), ..reign }));
        out.push(Effect::Leads);
        if self.reservation == Reservation::Passed {
            self.repeat_config(out);
        } else {
            self.append_change(ChangeKind::Empty, None, out);
        }
        for node in others {
            if node != stood_for {
                self.ask(node, out);
            }
        }
    }

    fn append_change(
        &mut self,
        kind: ChangeKind,
        behind: leader::Behind<'_>,
        out: &mut Vec<Effect>,
    ) {
        let change = Change { version: self.next_version(), kind };
        self.spread(change, behind, out);
    }
}
