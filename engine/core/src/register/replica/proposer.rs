//! Makes the changes of this node's clients, one at a time, by CASPaxos (Rystsov, 2018).
//!
//! 1. *Prepare.* A quorum stores its promise, and the proposer adopts the quorum's newest table.
//! 2. *Accept.* The proposer applies the change, with the ballot as the new version. The change is
//!    chosen once a quorum has stored that table and has seen no higher ballot.
//! 3. The client's reply waits until the table is durable on every live voter. After one lease, a
//!    quorum suffices: a node without the table has then stopped serving.
//!
//! If the table lists no voters, the first two phases count answers from memory.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now};

use super::Replica;
use super::message::Progress;
use crate::lease_grants::LEASE_GRANT;
use crate::register::voter_config::VoterConfig;
use crate::register::{LeasePolicy, Value, Version, VoterPolicy};

/// The most changes that wait on one node.
const QUEUED_CHANGES_MAX: usize = 1024;
/// The most of them that may be as large as the value.
pub(crate) const LARGE_CHANGES_MAX: usize = 16;
/// About how many entries of the table one call may copy.
const COPIED_ENTRIES_MAX: usize = 100;
/// After a conflict, a proposer waits a random time of up to 2 ms. Further conflicts double that
/// this many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 7;
/// This long before its deadline, a change stops waiting for silent members.
const ROUND_TIME: Duration = Duration::from_secs(3);

/// The reply to a change: a count, `None` for OK, or an error.
pub(crate) type Outcome = Result<Option<usize>, String>;

/// The client that waits for a change.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    /// The CLIENT ID, by which the client's shard finds the outcome.
    pub(crate) client_id: u64,
    /// The name under which the client has logged in.
    pub(crate) login: Vec<u8>,
    pub(crate) address: SocketAddr,
    /// When the client gets an error, unless the change has succeeded.
    pub(crate) deadline: Moment,
}

impl Origin {
    /// The origin of a change that the replica does not write to the audit log.
    pub(crate) fn unaudited(client_id: u64, deadline: Moment) -> Self {
        Self { client_id, login: Vec::new(), address: ([0; 4], 0).into(), deadline }
    }
}

/// A change that is not chosen yet.
#[derive(Debug)]
struct Proposal<C> {
    /// `None` only updates the voters.
    change: Option<C>,
    /// `None` if no client waits.
    origin: Option<Origin>,
    /// The versions that earlier attempts have created, each with its outcome.
    attempts: Vec<(Version, Outcome)>,
    conflict_count: u32,
}

/// A chosen change whose client waits until the other nodes have stored it.
#[derive(Debug)]
struct Chosen<C> {
    change: C,
    origin: Origin,
    version: Version,
    outcome: Outcome,
    at: Moment,
    /// A quorum of listed voters has stored it.
    is_durable: bool,
}

/// The state of the attempt for the first proposal.
#[derive(Clone, Copy, Debug)]
enum Round {
    /// The next attempt starts at this time.
    Idle(Moment),
    Prepare(Version),
    /// The ballot, and whether it creates the cluster's first table.
    Accept(Version, bool),
}

/// The unfinished changes of one node.
#[derive(Debug)]
pub(super) struct Proposer<V: Value> {
    queue: VecDeque<Proposal<V::Change>>,
    round: Round,
    chosen: Vec<Chosen<V::Change>>,
    /// The outcomes that the clients' shards have not taken yet, by client id.
    outcomes: BTreeMap<u64, Outcome>,
}

impl<V: Value> Default for Proposer<V> {
    fn default() -> Self {
        let (queue, chosen, outcomes) = Default::default();
        Self { queue, round: Round::Idle(Moment(0)), chosen, outcomes }
    }
}

impl<V: Value> Proposer<V> {
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether some change is unfinished, or its outcome has not been taken.
    pub(super) fn has_work(&self) -> bool {
        !(self.queue.is_empty() && self.chosen.is_empty() && self.outcomes.is_empty())
    }

    pub(super) fn has_ballot(&self) -> bool {
        !matches!(self.round, Round::Idle(_))
    }

    pub(super) fn restart_round(&mut self) {
        self.round = Round::Idle(Moment(0));
    }

    /// Whether a change waits for the disk of a node that has this `progress`.
    pub(super) fn awaits_disk_of(&self, progress: Progress) -> bool {
        matches!(self.round, Round::Prepare(ballot) if ballot > progress.durable_promise)
            || matches!(self.round, Round::Accept(ballot, _) if ballot > progress.durable)
            || self.chosen.last().is_some_and(|it| it.version > progress.durable)
    }

    fn only_changes_voters(&self) -> bool {
        self.queue.front().is_some_and(|it| it.change.is_none())
    }

    fn is_full_for(&self, change: &V::Change) -> bool {
        let all = self
            .queue
            .iter()
            .flat_map(|it| &it.change)
            .chain(self.chosen.iter().map(|it| &it.change));
        self.queue.len() + self.chosen.len() >= QUEUED_CHANGES_MAX
            || V::is_large(change) && all.filter(|it| V::is_large(it)).count() >= LARGE_CHANGES_MAX
    }

    fn enqueue(&mut self, change: Option<V::Change>, origin: Option<Origin>) {
        // That proposal has no deadline, and may wait for more nodes than this one.
        if self.only_changes_voters() {
            self.pop();
        }
        self.queue.push_back(Proposal { change, origin, attempts: Vec::new(), conflict_count: 0 });
    }

    /// Removes the first proposal, and ends its round.
    fn pop(&mut self) -> Proposal<V::Change> {
        self.restart_round();
        self.queue.pop_front().expect("a round has a proposal")
    }

    /// Ends a round whose `ballot` has lost against a higher one.
    fn back_off(&mut self, ballot: Version, now: Moment) {
        if self.only_changes_voters() {
            return drop(self.pop());
        }
        let count = &mut self.queue[0].conflict_count;
        let micros_max = 2000 << (*count).min(BACKOFF_DOUBLINGS_MAX);
        *count += 1;
        let random = rapidhash::v3::rapidhash_v3(ballot.to_string().as_bytes());
        self.round = Round::Idle(now + Duration::from_micros(1 + random % micros_max));
    }

    /// Fails the proposals that are past their deadline.
    fn expire(&mut self, now: Moment) {
        let is_overdue = |origin: &&Origin| origin.deadline <= now;
        if self.queue.front().is_some_and(|it| it.origin.as_ref().is_some_and(|it| is_overdue(&it)))
        {
            self.restart_round();
        }
        self.queue.retain(|proposal| {
            let Some(origin) = proposal.origin.as_ref().filter(is_overdue) else { return true };
            let text = if proposal.attempts.is_empty() {
                V::ERRORS.no_majority
            } else {
                V::ERRORS.unknown
            };
            self.outcomes.insert(origin.client_id, Err(text.to_owned()));
            false
        });
    }
}

impl<V: Value> Replica<V> {
    /// Queues a client's change. [`Self::take_outcome`] will return its reply.
    pub(crate) fn propose(&mut self, change: V::Change, origin: Origin) {
        if self.proposer.is_full_for(&change) {
            self.finish(&origin, Err(V::ERRORS.busy.to_owned()));
        } else {
            self.proposer.enqueue(Some(change), Some(origin));
        }
    }

    /// Queues a change for which no client waits. Returns false if a queued one `conflicts`.
    pub(crate) fn propose_unless(
        &mut self,
        change: V::Change,
        conflicts: fn(&V::Change) -> bool,
    ) -> bool {
        let is_busy = self.proposer.queue.iter().flat_map(|it| &it.change).any(conflicts);
        if !is_busy {
            self.proposer.enqueue(Some(change), None);
        }
        !is_busy
    }

    /// Whether a change with this client id is unfinished.
    pub(crate) fn has_change_of(&self, client_id: u64) -> bool {
        let queued = self.proposer.queue.iter().flat_map(|it| &it.origin);
        let mut origins = queued.chain(self.proposer.chosen.iter().map(|it| &it.origin));
        origins.any(|origin| origin.client_id == client_id)
    }

    pub(crate) fn finish(&mut self, origin: &Origin, outcome: Outcome) {
        self.proposer.outcomes.insert(origin.client_id, outcome);
    }

    pub(crate) fn take_outcome(&mut self, client_id: u64) -> Option<Outcome> {
        self.proposer.outcomes.remove(&client_id)
    }

    /// Takes all steps that the time and the answers so far allow.
    pub(crate) fn advance(&mut self, now: Now) {
        if self.is_renewal_due {
            self.renew_lease(now.moment);
        }
        self.proposer.expire(now.moment);
        let may_propose = self.confirmed_until > now.moment && self.has_second_voter(|_| true);
        if may_propose && self.proposer.is_idle() && self.poll_reconfiguration(now.moment) {
            self.proposer.enqueue(None, None);
        }
        // A change copies the table, so with many entries a call makes only one.
        let changes_max = 1 + COPIED_ENTRIES_MAX / self.table.entry_count().max(1);
        let queue_len_min = self.proposer.queue.len().saturating_sub(changes_max);
        while may_propose && self.proposer.queue.len() > queue_len_min && self.advance_round(now) {}
        for chosen in std::mem::take(&mut self.proposer.chosen) {
            self.reply_if_durable(chosen, now.moment);
        }
    }

    /// Takes one step for the first proposal. Returns false if that must wait.
    fn advance_round(&mut self, now: Now) -> bool {
        match self.proposer.round {
            Round::Idle(_) if self.is_proposal_redundant() => {
                return self.finish_redundant(now.moment);
            }
            Round::Idle(start) if start <= now.moment => {
                // With the wall clock, a later change also wins if every earlier voter is away.
                let counter = (self.promised.counter + 1).max(now.wall.0);
                self.promised = Version { counter, proposer: self.voters.me };
                self.proposer.round = Round::Prepare(self.promised);
                self.broadcast(false);
            }
            Round::Prepare(ballot) | Round::Accept(ballot, _) if self.promised > ballot => {
                let delay =
                    (V::BACKOFF_PER_VOTER * self.voters.nodes.len() as u32).min(LEASE_GRANT);
                self.proposer.back_off(ballot, now.moment + delay);
            }
            Round::Prepare(_)
                if self.proposer.only_changes_voters()
                    && !self.needs_reconfiguration(now.moment) =>
            {
                self.proposer.pop();
            }
            Round::Prepare(_) if self.awaits_table_of_live_peer(now.moment) => return false,
            Round::Prepare(ballot) => return self.finish_prepare(ballot, now.moment),
            Round::Accept(ballot, is_first) => {
                return self.finish_accept(ballot, is_first, now.moment);
            }
            Round::Idle(_) => return false,
        }
        true
    }

    /// Without listed voters, new and emptied nodes can be a majority. Their table would
    /// lack the current values for a while, unless they first hear the other members.
    fn awaits_table_of_live_peer(&self, now: Moment) -> bool {
        let origin = self.proposer.queue[0].origin.as_ref();
        V::VOTERS == VoterPolicy::Members
            && origin.is_none_or(|it| now + ROUND_TIME < it.deadline)
            && self.has_unheard_live_peer()
    }

    /// Whether the highest known ballot has written the change of the first proposal.
    fn is_proposal_redundant(&self) -> bool {
        self.table.is_replicated()
            && self.promised == self.table.version()
            && self.proposer.queue[0].change.as_ref().is_some_and(|it| self.table.is_redundant(it))
    }

    /// Ends a redundant proposal if the current table is chosen, and returns whether it is.
    fn finish_redundant(&mut self, now: Moment) -> bool {
        let version = self.table.version();
        self.proposer.queue[0].attempts = vec![(version, Ok(None))];
        self.finish_accept(version, false, now)
    }

    /// Writes the next table if a quorum has promised `ballot`, and returns whether one has.
    fn finish_prepare(&mut self, ballot: Version, now: Moment) -> bool {
        let (version, is_first) = (self.table.version(), !self.table.is_replicated());
        let needs_durable =
            self.proposer.queue[0].change.as_ref().is_some_and(V::needs_durable_table);
        let has_promised = |node| {
            let progress = self.progress_of(node);
            progress.promised == ballot
                && progress.version <= version
                && (!needs_durable || progress.durable == version)
        };
        let has_stored =
            |node| has_promised(node) && self.progress_of(node).durable_promise == ballot;
        let is_quorum = |config: &VoterConfig| self.is_write_quorum(config, now, has_stored);
        let (is_prepared, next) = if let Some(config) = &self.table.config {
            let next = self.next_config(config, now);
            (self.quorum_value(config, now, has_stored) && is_quorum(&next), Some(next))
        } else if self.voters.can_be_listed(V::VOTERS)
            && (is_first || self.proposer.only_changes_voters())
        {
            let first = self.first_config(now);
            (first.as_ref().is_some_and(is_quorum), first)
        } else {
            (self.is_unlisted_quorum(is_first, has_promised), None)
        };
        if is_prepared {
            self.apply_first_proposal(ballot, next);
            self.renew_lease(now);
        }
        is_prepared
    }

    /// Ends the round if its table is chosen, and returns whether it is.
    fn finish_accept(&mut self, ballot: Version, is_first: bool, now: Moment) -> bool {
        let config = self.table.config.as_ref();
        let is_chosen = match config {
            Some(it) => {
                self.is_write_quorum(it, now, |node| self.progress_of(node).durable == ballot)
            }
            None => {
                self.is_unlisted_quorum(is_first, |node| self.progress_of(node).version == ballot)
            }
        };
        if !is_chosen {
            return false;
        }
        self.reconfiguration.on_chosen(ballot);
        if config.is_some_and(VoterConfig::is_joint) {
            self.proposer.restart_round();
            return true;
        }
        let Proposal { change, origin, mut attempts, .. } = self.proposer.pop();
        if let (Some(change), Some(origin), Some((version, outcome))) =
            (change, origin, attempts.pop())
        {
            let is_durable = config.is_some();
            self.proposer.chosen.push(Chosen {
                change,
                origin,
                version,
                outcome,
                at: now,
                is_durable,
            });
        }
        true
    }

    /// The quorum of a table that lists no voters. A node without a table needs no lease, so if
    /// clients depend on leases, the first table must reach every voter.
    fn is_unlisted_quorum(&self, is_first_table: bool, has_voted: impl Fn(NodeId) -> bool) -> bool {
        if is_first_table && V::LEASE == LeasePolicy::Serve {
            self.voters.nodes.iter().copied().all(has_voted)
        } else {
            self.has_second_voter(&has_voted) && self.voters.is_majority(has_voted)
        }
    }

    /// Starts the accept phase, or ends a proposal that changes nothing.
    fn apply_first_proposal(&mut self, ballot: Version, config: Option<VoterConfig>) {
        let Proposal { change, origin, attempts, .. } = &self.proposer.queue[0];
        let node = &self.voters.own_name;
        let new_change = change.as_ref().filter(|_| attempts.is_empty());
        if new_change.is_some_and(|it| self.table.skips(it, node, &mut self.warnings)) {
            return drop(self.proposer.pop());
        }
        let (mut value, is_first) = (V::clone(&self.table), !self.table.is_replicated());
        let outcome = match attempts.iter().find(|it| self.table.history.contains(&it.0)) {
            Some((_, outcome)) => outcome.clone(),
            None => change.as_ref().map_or(Ok(None), |it| value.apply(it, ballot, node)),
        };
        if attempts.is_empty() && (outcome.is_err() || is_first && outcome == Ok(Some(0))) {
            return match self.proposer.pop().origin {
                Some(origin) => self.finish(&origin, outcome),
                None => self.warnings.extend(outcome.err()),
            };
        }
        if let Some(change) = new_change {
            V::on_applied(self, change, origin.as_ref());
        } else if outcome.is_err() {
            // A new version keeps the earlier attempts from taking effect after the error.
            value = V::clone(&self.table);
        }
        let mut table = self.table.next(ballot, value);
        table.config = config;
        self.proposer.queue[0].attempts.push((ballot, outcome));
        (self.table, self.proposer.round) = (table.into(), Round::Accept(ballot, is_first));
        self.broadcast(true);
    }

    fn reply_if_durable(&mut self, chosen: Chosen<V::Change>, now: Moment) {
        let has_stored = |node| self.progress_of(node).durable >= chosen.version;
        let mut live = self.voters.nodes.iter().filter(|node| !self.voters.dead.contains(node));
        let has_lease_passed = now.since(chosen.at) >= LEASE_GRANT;
        let is_in_force = has_lease_passed || live.all(|node| has_stored(*node));
        if is_in_force && (chosen.is_durable || self.voters.is_majority(has_stored)) {
            V::on_durable(self, chosen.change, chosen.origin, chosen.outcome);
        } else if has_lease_passed && now >= chosen.origin.deadline {
            self.finish(&chosen.origin, Err(V::ERRORS.not_durable.to_owned()));
        } else {
            self.proposer.chosen.push(chosen);
        }
    }
}
