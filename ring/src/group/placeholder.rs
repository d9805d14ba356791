//! Placeholder voters: the vote of a stopped node is reserved for its *successor*, the next process
//! under its name.
//!
//! A group of two voters tolerates no failure. So the third voter is not removed, but replaced by a
//! *placeholder*: an id that never replies. The successor takes the place of the placeholder as a
//! voter with an empty state, and forms a majority with either of the other two.
//!
//! The successor may vote without the stopped node's data, because each remaining voter holds that
//! data or cannot win an election: a majority of the old voters holds the replacement before any
//! replica passes the vote on, and the placeholder acknowledges no later change.

use std::ops::Range;

use piccolo_schema::ids::{Era, NodeId, Term, Version};
use piccolo_schema::slot_message::{Body, Config, SlotMessage};

use super::progress::{Progress, Stage};
use super::{Effect, Group, Lane, Role};

/// The upper half of every placeholder. Node ids are random, so no node has it.
const PLACEHOLDER_PREFIX: u128 = u128::MAX << 64;

/// The range from which [`Group::skip_terms`] picks how many terms to skip. Millions are left for
/// elections.
const SKIPPED_TERMS: Range<u32> = 256..4096;

/// The id that represents the successor of `node` in a config.
pub const fn placeholder_for(node: NodeId) -> NodeId {
    NodeId(PLACEHOLDER_PREFIX | (node.0 ^ (node.0 >> 64)))
}

/// Whether an id in a config is a placeholder instead of a node.
pub const fn is_placeholder(node: NodeId) -> bool {
    node.0 & PLACEHOLDER_PREFIX == PLACEHOLDER_PREFIX
}

/// Whether this replica has put a placeholder into its latest config, or a successor in the place
/// of one, which other replicas may not know yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum VoteReservation {
    /// The voters are those of the change that carried the config.
    Replicated,
    /// This replica put a placeholder into the config, and may be the only one that holds it.
    Proposed,
    /// This replica passed the placeholder's vote on. Its first change as leader replicates that,
    /// so that no later leader dismisses the successor as unknown.
    PassedToSuccessor,
}

impl Group {
    /// The placeholder among the voters of the latest config.
    pub fn placeholder(&self) -> Option<NodeId> {
        self.config.voters.iter().copied().find(|voter| is_placeholder(*voter))
    }

    /// The placeholder, if this replica is a voter and knows that a majority holds that config.
    pub fn placeholder_on_majority(&self) -> Option<NodeId> {
        // A follower that holds the placeholder forms a majority of three with the sender.
        let is_on_majority = self.config_committed()
            || self.vote_reservation != VoteReservation::Proposed
                && self.durable() >= self.config_at;
        if is_on_majority && self.has_vote() { self.placeholder() } else { None }
    }

    /// Replaces `node` by its placeholder and replicates that config, to `node` only if `informs`.
    /// The change is never reverted. Panics unless the config is committed and has three voters.
    pub(super) fn replace_voter_by_placeholder(
        &mut self,
        node: NodeId,
        informs: bool,
        out: &mut Vec<Effect>,
    ) {
        assert!(self.config_committed(), "the previous config is not committed");
        assert!(self.config.voters.len() == 3, "a vote can be reserved only with three voters");
        // A node that holds its own replacement neither campaigns nor votes for a replica that
        // lacks the replacement. So it gets the change only if the remaining follower is silent.
        if !informs && let Role::Leader(leader_state) = &mut self.role {
            leader_state.followers.retain(|progress| progress.node != node);
            leader_state.replaced_voter = Some(node);
        }
        if let (Some(_), Role::Leader(leader_state)) = (self.disk, &mut self.role) {
            leader_state.followers.iter_mut().for_each(|progress| progress.stage = Stage::Asked);
        }
        replace_voter(&mut self.config, node, placeholder_for(node));
        self.replicate_config(out);
        self.vote_reservation = VoteReservation::Proposed;
    }

    /// Whether a crash could make this replica forget the placeholder that it has proposed. No
    /// follower may get that config yet, since it would take the two of them for a majority.
    pub(super) fn has_undurable_placeholder(&self) -> bool {
        self.vote_reservation == VoteReservation::Proposed && self.durable() < self.config_at
    }

    /// If the remaining follower is silent, a leader makes the replaced voter a follower again and
    /// probes it, so that it catches up and acknowledges its own replacement.
    pub(super) fn recall_replaced_voter(
        &mut self,
        is_silent: &dyn Fn(NodeId) -> bool,
        out: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let is_needed = |_: &mut NodeId| leader_state.followers.iter().any(|it| is_silent(it.node));
        if let Some(node) = leader_state.replaced_voter.take_if(is_needed) {
            leader_state.followers.push(Progress::probing(node));
            self.send_empty_append(node, out);
        }
    }

    /// Gives the placeholder's vote to `successor`, if that is safe now. Returns whether it did. A
    /// leader replicates the new config at once; any other replica changes only its own.
    ///
    /// Every replica must name the same successor, and that node must not have been a voter before.
    pub fn pass_vote_to(&mut self, successor: NodeId, out: &mut Vec<Effect>) -> bool {
        let Some(placeholder) = self.placeholder_on_majority() else { return false };
        let is_committed = self.config_committed();
        if self.config.has_voter(successor) {
            return false;
        }
        if let Role::Leader(leader_state) = &mut self.role
            && let Some(previous_config) =
                leader_state.previous_config.as_mut().filter(|_| !is_committed)
        {
            if previous_config.has_voter(successor) {
                return false;
            }
            replace_voter(previous_config, placeholder, successor);
        }
        replace_voter(&mut self.config, placeholder, successor);
        if self.is_leader() {
            self.replicate_config(out);
        } else {
            self.vote_reservation = VoteReservation::PassedToSuccessor;
        }
        true
    }

    /// Skips a number of terms that `successor` determines; this replica becomes a follower without
    /// a leader. The other replica may have used the next few terms with an earlier instance of
    /// that node.
    pub fn skip_terms(&mut self, successor: NodeId, out: &mut Vec<Effect>) {
        if self.is_leader() {
            out.push(Effect::Deposed);
        }
        let skipped = SKIPPED_TERMS.start + successor.instance_bits() % SKIPPED_TERMS.len() as u32;
        self.become_follower(Term(self.term.0 + skipped), NodeId::NONE, out);
    }

    /// Whether a leader whose latest config is `config` lacks a config that this replica knows to
    /// be committed. That happens only if two instances of a node have taken one placeholder's
    /// vote.
    pub fn has_diverged_from(&self, config: &Config) -> bool {
        let directories = |config: &Config| {
            [&config.voters, &config.learners]
                .map(|nodes| nodes.iter().map(|node| node.directory()).collect::<Vec<_>>())
        };
        // A vote that only this replica has passed on changes the voters, and not the version.
        let differs = directories(config) != directories(&self.config)
            && self.vote_reservation != VoteReservation::PassedToSuccessor;
        // One config change cannot turn a voter into a learner.
        let demotes = || config.learners.iter().any(|node| self.config.has_voter(*node));
        let is_other = differs
            && (config.version == self.config.version
                || config.version == self.config.version + 1 && demotes());
        self.config_committed() && (config.version < self.config.version || is_other)
    }

    /// Replicates the latest config, in which one voter has another id now.
    pub(super) fn replicate_config(&mut self, out: &mut Vec<Effect>) {
        self.change_config(self.config.voters.clone(), self.config.learners.clone(), out);
    }

    /// The version that a voter without a progress record counts for in a commit. A replaced voter
    /// still helps to commit its own replacement, and nothing after it.
    #[cold]
    pub(super) fn replaced_voter_version(&self, voter: NodeId, followers: &[Progress]) -> Version {
        // A node that was only partitioned may return as a follower, and must not count twice.
        if self.vote_reservation != VoteReservation::Proposed {
            return Version::ZERO;
        }
        let replaced = followers.iter().find(|progress| placeholder_for(progress.node) == voter);
        replaced.map_or(Version::ZERO, |progress| progress.durable().min(self.config_at))
    }

    /// As [`Self::handle_without_replica`], on a node that has never held the slot. Such a node has
    /// forgotten no change, so it votes like any lagging voter.
    ///
    /// # Errors
    ///
    /// The message does not create a replica. The effect, if any, is the reply.
    pub fn handle_never_held(
        me: NodeId,
        from: NodeId,
        message: &SlotMessage,
        dropped_at: Option<(Era, Term)>,
    ) -> Result<Self, Option<Box<Effect>>> {
        let (slot, message_era_term) = (message.slot, (message.era, message.term));
        let reply = |(era, term), body| {
            let message = SlotMessage { slot, era, term, body };
            Err(Some(Box::new(Effect::Send { to: from, lane: Lane::Ordinary, message })))
        };
        let group = match (&message.body, dropped_at) {
            (Body::Canvass { .. }, Some(dropped_at)) if dropped_at > message_era_term => {
                reply(dropped_at, Body::NOT_HELD)
            }
            (Body::Canvass { pre: true, .. }, _) => {
                reply(message_era_term, Body::Vote { pre: true })
            }
            // The dropped replica may have voted in this term.
            (Body::Canvass { .. }, Some(dropped_at)) if dropped_at == message_era_term => Err(None),
            (Body::Canvass { .. }, _) => {
                Ok(Self::new_empty(me, slot, message_era_term.0, message_era_term.1))
            }
            _ => Self::handle_without_replica(me, from, message, dropped_at),
        }?;
        Ok(Self { is_new_to_slot: true, ..group })
    }

    /// Whether [`Self::handle_never_held`] created this replica and it has held no data since.
    pub fn has_never_held(&self) -> bool {
        self.is_new_to_slot
    }
}

/// Puts `new` in the place of the voter `old`. Also removes `new` from the learners. Does nothing
/// if `old` is not a voter.
fn replace_voter(config: &mut Config, old: NodeId, new: NodeId) {
    if let Some(voter) = config.voters.iter_mut().find(|voter| **voter == old) {
        *voter = new;
        config.learners.retain(|learner| *learner != new);
    }
}
