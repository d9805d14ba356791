//! What must hold in every state: the invariants of a slot.

use piccolo_ring::group::is_placeholder;

use crate::kept::Kept;
use crate::replica::{Event, Outcome, Replica, Writes};
use crate::world::{SLOTS, World};
use crate::{NODES, Node, node_of};

/// What must never happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Fault {
    /// Two led a slot in the same term.
    TwoLeaders,
    /// Somebody leads in a later term without something that clients were told of.
    Lost,
    /// Two serve a slot at the same time.
    TwoServe,
    /// Somebody serves without something that clients were told of.
    Stale,
    /// Somebody dropped its replica, though the last config that is committed has it as a voter.
    Dropped,
    /// Two replicas stand at the same change and hold different entries.
    Contents,
    /// Somebody disturbed a term without asking whether it would win another.
    Unasked,
    /// A write was acknowledged that no second replica has held.
    Unreplicated,
}

impl World {
    fn accuse(&mut self, guilty: bool, fault: Fault) {
        if guilty {
            self.fault.get_or_insert(fault);
        }
    }

    /// Looks at what a replica did.
    pub(crate) fn judge_outcome(
        &mut self,
        slot: u8,
        node: Node,
        event: Event,
        before: Kept<Replica>,
        outcome: &Outcome,
    ) {
        let unasked = event == Event::Stand && before.term() != outcome.replica.term();
        self.accuse(unasked, Fault::Unasked);
        let dropped = before.group.is_some() && outcome.replica.group.is_none();
        let votes = self.slots[usize::from(slot)].config.1 >> node & 1 == 1;
        self.accuse(dropped && votes, Fault::Dropped);
        let is_unreplicated = outcome.told & !self.slots[usize::from(slot)].copied != 0;
        self.accuse(self.needs_two_voters && is_unreplicated, Fault::Unreplicated);
        let Some(term) = outcome.led else { return };
        let places = &mut self.slots[usize::from(slot)];
        let (led, later) = places.led[term.0 as usize..].split_first_mut().unwrap();
        let first = *led.get_or_insert(node) == node;
        // A late winner of an early term may miss what later ones committed. It never will serve.
        let late = later.iter().any(Option::is_some);
        let complete = late || outcome.replica.entries & places.told == places.told;
        self.accuse(!first, Fault::TwoLeaders);
        self.accuse(!complete, Fault::Lost);
    }

    /// What clients may read of a slot on each node now.
    fn reads(&self, slot: usize) -> [Option<Writes>; NODES] {
        std::array::from_fn(|node| {
            let epoch_of = |voter| self.epochs[usize::from(voter)][node];
            self.slots[slot].replicas[node].readable(epoch_of)
        })
    }

    /// Lets clients read wherever they may, and looks at what they find.
    pub(crate) fn judge(&mut self) {
        for slot in 0..SLOTS {
            let reads = self.reads(slot);
            let places = &mut self.slots[slot];
            places.told |= reads.iter().flatten().fold(0, |told, read| told | read);
            let (told, replicas) = (places.told, places.replicas);
            let lacks = |node: &usize| replicas[*node].entries & told != told;
            let mut serving = (0..NODES).filter(|node| reads[*node].is_some());
            self.accuse(serving.clone().count() > 1, Fault::TwoServe);
            self.accuse(serving.any(|node| lacks(&node)), Fault::Stale);
            let mut pairs = (0..NODES).flat_map(|a| (0..a).map(move |b| (a, b)));
            if self.needs_two_voters {
                let shared = pairs.clone().map(|(a, b)| replicas[a].entries & replicas[b].entries);
                self.slots[slot].copied |= shared.fold(0, |all, writes| all | writes);
            }
            let differ = pairs.any(|(a, b)| replicas[a].contradicts(&replicas[b]));
            self.accuse(differ, Fault::Contents);
            self.learn_config(slot);
        }
    }

    /// Remembers the last config that is committed.
    fn learn_config(&mut self, slot: usize) {
        let places = &mut self.slots[slot];
        for group in places.replicas.iter().filter_map(|replica| replica.group.as_ref()) {
            let (version, voters) = (group.config().version, group.config().voters.iter());
            let voters = voters.filter(|voter| !is_placeholder(**voter));
            if group.config_committed() && version > places.config.0 {
                places.config = (version, voters.fold(0, |all, voter| all | 1 << node_of(*voter)));
            }
        }
    }

    /// Whether somebody serves the first slot in this term.
    pub(crate) fn serves_in(&self, term: u32) -> bool {
        let replicas = self.slots[0].replicas.iter().zip(self.reads(0));
        replicas.clone().any(|(replica, read)| {
            read.is_some() && replica.term().is_some_and(|own| own.0 == term)
        })
    }
}
