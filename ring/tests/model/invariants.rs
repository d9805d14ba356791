//! The safety invariants of a slot, checked in every state.

use piccolo_ring::group::is_placeholder;
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::Body;

use crate::disk::Stop;
use crate::interned::Interned;
use crate::replica::{Event, Outcome, Replica, Writes};
use crate::world::{SLOTS, World};
use crate::{NODES, Node, node_of};

/// A violated invariant.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Violation {
    /// A slot got a leader twice in the same term.
    TwoLeaders,
    /// The leader of a later term lacks a write that clients have observed.
    LostWrite,
    /// Two replicas serve a slot at the same time.
    TwoServe,
    /// A serving replica lacks a write that clients have observed.
    StaleRead,
    /// A follower with a valid permit lacks a write that clients have observed.
    StaleLocalRead,
    /// A follower with a valid permit has a write that no leader has committed.
    UncommittedRead,
    /// A node dropped its replica, though it is a voter in the last committed config.
    VoterDropped,
    /// Two replicas have the same last version and different entries.
    DivergedEntries,
    /// A replica incremented its term without a pre-vote.
    SkippedPreVote,
    /// A write was acknowledged that no second replica has held.
    Unreplicated,
    /// A connected majority of working disks elects no leader, or commits no write.
    Unavailable,
}

/// Which writes must survive restarts, in a model with disks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Durability {
    /// A leader has reported them as durable on a majority. They survive anything.
    durable: Writes,
    /// What each node has lost from its WAL in a crash, and not logged again.
    forgotten: [Writes; NODES],
    /// An election need not wait for a voter that has them.
    unawaited: Writes,
    /// They may be lost, unless they are durable.
    losable: Writes,
}

impl World {
    /// Records what an event means for the writes that must survive.
    pub(crate) fn record_durability(&mut self, event: Event, outcome: &Outcome) {
        let (durability, replica) = (&mut self.durability, outcome.replica);
        durability.durable |= outcome.durable;
        match event {
            Event::CampaignWithoutMoreVoters => durability.unawaited = Writes::MAX,
            Event::Write(key) if is_only_voter(&replica) => durability.losable |= 1 << key,
            _ => {}
        }
        // A pre-vote says nothing about a write that its sender has yet to acknowledge.
        if outcome.sent.iter().any(|it| it.envelope.message.body == Body::Vote { pre: true }) {
            let forgotten = durability.forgotten.iter().fold(0, |all, writes| all | writes);
            durability.unawaited |= forgotten & !self.slots[0].observed & !replica.entries;
        }
    }

    /// A write that two nodes have forgotten may be lost if no voter has it, or if an election need
    /// not wait for one that has it.
    pub(crate) fn record_permitted_losses(&mut self) {
        let (mut once, mut twice, mut held) = (0, 0, 0);
        for (node, replica) in self.slots[0].replicas.iter().enumerate() {
            let forgotten = &mut self.durability.forgotten[node];
            *forgotten = replica.disk.as_ref().map_or(*forgotten, |disk| disk.forgotten);
            twice |= once & *forgotten;
            once |= *forgotten;
            if self.slots[0].config.1 >> node & 1 == 1 {
                held |= replica.entries;
            }
        }
        self.durability.losable |= twice & (self.durability.unawaited | !held);
    }

    /// The writes that every later leader of a slot must have.
    pub(crate) fn required_writes(&self, slot: usize) -> Writes {
        self.slots[slot].observed & !self.durability.losable | self.durability.durable
    }

    /// The epoch of the grant by the instance `voter` on which `holder` may rely.
    fn granted_epoch(&self, voter: NodeId, holder: usize) -> Option<u8> {
        let (node, replica) = (node_of(voter), self.replica(node_of(voter)));
        match replica.id_of(node).start_counter() - voter.start_counter() {
            0 => Some(self.epochs[usize::from(node)][holder]),
            1 => replica.earlier_grants.map(|epochs| epochs[holder]),
            _ => None,
        }
    }

    pub(crate) fn flag_if(&mut self, is_violated: bool, violation: Violation) {
        if is_violated {
            self.violation.get_or_insert(violation);
        }
    }

    /// Checks the invariants on the outcome of one event.
    pub(crate) fn check_outcome(
        &mut self,
        slot: u8,
        node: Node,
        event: Event,
        before: Interned<Replica>,
        outcome: &Outcome,
    ) {
        let skipped_pre_vote = event == Event::Campaign && before.term() != outcome.replica.term();
        self.flag_if(skipped_pre_vote && !is_only_voter(&before), Violation::SkippedPreVote);
        let dropped = before.group.is_some() && outcome.replica.group.is_none();
        let votes = self.slots[usize::from(slot)].config.1 >> node & 1 == 1;
        self.flag_if(
            dropped && votes && event != Event::Restart(Stop::Wipe),
            Violation::VoterDropped,
        );
        let is_unreplicated = outcome.acknowledged & !self.slots[usize::from(slot)].replicated != 0;
        self.flag_if(self.needs_two_voters && is_unreplicated, Violation::Unreplicated);
        let Some(term) = outcome.led else { return };
        let required = self.required_writes(slot.into());
        let led = &mut self.slots[usize::from(slot)].led;
        let first = *led >> term.0 & 1 == 0;
        *led |= 1 << term.0;
        // A late winner of an early term may lack what later terms committed. It will never serve.
        let late = *led >> term.0 > 1;
        let complete = late || outcome.replica.entries & required == required;
        self.flag_if(!first, Violation::TwoLeaders);
        self.flag_if(!complete, Violation::LostWrite);
    }

    /// What clients may read of a slot on each node now.
    fn reads(&self, slot: usize) -> [Option<Writes>; NODES] {
        std::array::from_fn(|node| {
            let epoch_of = |voter| self.granted_epoch(voter, node);
            self.slots[slot].replicas[node].readable(epoch_of)
        })
    }

    /// Lets clients read from every serving replica, and checks the invariants on the state.
    pub(crate) fn check_invariants(&mut self) {
        for slot in 0..SLOTS {
            // The model has fewer slots.
            if self.slots[slot].led == 0 {
                break;
            }
            let reads = self.reads(slot);
            let slot_state = &mut self.slots[slot];
            slot_state.observed |= reads.iter().flatten().fold(0, |observed, read| observed | read);
            let (replicas, required) = (slot_state.replicas, self.required_writes(slot));
            let lacks = |node: &usize| replicas[*node].entries & required != required;
            let mut serving = (0..NODES).filter(|node| reads[*node].is_some());
            self.flag_if(serving.clone().count() > 1, Violation::TwoServe);
            self.flag_if(serving.any(|node| lacks(&node)), Violation::StaleRead);
            let mut pairs = (0..NODES).flat_map(|a| (0..a).map(move |b| (a, b)));
            if self.needs_two_voters {
                let shared = pairs.clone().map(|(a, b)| replicas[a].entries & replicas[b].entries);
                self.slots[slot].replicated |= shared.fold(0, |all, writes| all | writes);
            }
            let differ = pairs.any(|(a, b)| replicas[a].contradicts(&replicas[b]));
            self.flag_if(differ, Violation::DivergedEntries);
            self.record_committed_config(slot);
        }
    }

    /// Records the last committed config.
    fn record_committed_config(&mut self, slot: usize) {
        let slot_state = &mut self.slots[slot];
        for group in slot_state.replicas.iter().filter_map(|replica| replica.group.as_ref()) {
            let (version, voters) = (group.config().version, group.config().voters.iter());
            let voters = voters.filter(|voter| !is_placeholder(**voter));
            if group.config_committed() && version > slot_state.config.0 {
                slot_state.config =
                    (version, voters.fold(0, |all, voter| all | 1 << node_of(*voter)));
            }
        }
    }

    /// Whether a replica serves the first slot in this term.
    pub(crate) fn serves_in(&self, term: u32) -> bool {
        let replicas = self.slots[0].replicas.iter().zip(self.reads(0));
        replicas.clone().any(|(replica, read)| {
            read.is_some() && replica.term().is_some_and(|own| own.0 == term)
        })
    }
}

fn is_only_voter(replica: &Replica) -> bool {
    replica.group.as_ref().is_some_and(|it| it.has_vote() && it.config().voters.len() == 1)
}
