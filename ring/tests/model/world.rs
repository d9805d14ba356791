//! The model's state, a few slots on a few nodes, and its transitions.

use piccolo_ring::group::{DiskMode, Group, Lane, is_placeholder};

use crate::bounds::Bounds;
use crate::budget::Budget;
use crate::grants::{self, Epochs};
use crate::interned::Interned;
use crate::invariants::{Durability, Violation};
use crate::read_leases::{PermitAction, ReadLeases};
use crate::replica::{Event, Interner, Replica, Sent, Writes};
use crate::{NODES, Node, id, node_of};

/// The maximum number of slots in a model.
pub(crate) const SLOTS: usize = 2;

/// One state of the model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct World {
    pub(crate) slots: [SlotState; SLOTS],
    /// The lease epochs, by granting node and then by holder.
    pub(crate) epochs: [Epochs; NODES],
    /// Sorted by link, in the order sent within each.
    pub(crate) net: Vec<InFlight>,
    pub(crate) budget: Budget,
    /// One bit for each node that has crashed or never existed.
    dead: u8,
    pub(crate) written: u8,
    /// Whether no write may be acknowledged by one replica.
    pub(crate) needs_two_voters: bool,
    pub(crate) durability: Durability,
    /// `None` in a model without read permits.
    pub(crate) read_leases: Option<Interned<ReadLeases>>,
    pub(crate) violation: Option<Violation>,
}

/// One slot: its replicas, and the history that the invariant checks need.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SlotState {
    pub(crate) replicas: [Interned<Replica>; NODES],
    /// One bit for each term that has had a leader.
    pub(crate) led: u64,
    /// The writes that clients have observed.
    pub(crate) observed: Writes,
    /// The writes that two replicas have held at once. Tracked only where that is required.
    pub(crate) replicated: Writes,
    /// The last config that was committed: its version, and a bit for each voter.
    pub(crate) config: (u32, u8),
}

/// A link of one slot between two nodes, with the sender's start counter.
type Link = (u8, Node, Node, Lane, u16);

/// A message in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct InFlight {
    pub(crate) slot: u8,
    pub(crate) from: Node,
    pub(crate) sent: Sent,
}

impl InFlight {
    pub(crate) fn link(&self) -> Link {
        (
            self.slot,
            self.from,
            self.sent.to,
            self.sent.lane,
            self.sent.envelope.from.start_counter(),
        )
    }
}

/// One transition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// This message arrives. Earlier messages on its link are lost.
    Deliver { at: u8, expired: bool },
    /// This message is lost, because too many are in flight.
    Lose { at: u8 },
    /// Something happens at a replica.
    Event { slot: u8, node: Node, event: Event, expired: bool },
    /// A node keeps its state, and every link to and from it reconnects.
    Reconnect(Node),
    /// A node crashes and loses its state, including any disk. Its directory id never returns.
    Crash(Node),
    /// A step of read leases, permits or the transaction.
    Permit(PermitAction),
}

impl World {
    /// A state with `slots` slots and `nodes` nodes. The first node is the only voter of each slot.
    pub(crate) fn new(interner: &Interner, slots: usize, nodes: Node) -> Self {
        let nothing = interner.intern(Replica::default());
        let first = interner.intern(Replica::first(0));
        let slots = std::array::from_fn(|slot| {
            let mut replicas = [nothing; NODES];
            let mut led = 0;
            if slot < slots {
                (replicas[0], led) = (first, 1 << 1);
            }
            SlotState { replicas, led, observed: 0, replicated: 0, config: (0, 0) }
        });
        let epochs = [[grants::FIRST_EPOCH; NODES]; NODES];
        let dead = !0 << nodes;
        Self {
            slots,
            epochs,
            net: Vec::new(),
            budget: Budget::UNLIMITED,
            dead,
            written: 0,
            needs_two_voters: false,
            durability: Durability::default(),
            read_leases: None,
            violation: None,
        }
    }

    /// Sets the event budget from this state on.
    pub(crate) fn set_budget(&mut self, budget: Budget, needs_two_voters: bool) {
        (self.budget, self.written, self.needs_two_voters) = (budget, 0, needs_two_voters);
    }

    pub(crate) fn is_alive(&self, node: Node) -> bool {
        self.dead >> node & 1 == 0
    }

    /// The first slot on `node`.
    pub(crate) fn replica(&self, node: Node) -> &Replica {
        &self.slots[0].replicas[usize::from(node)]
    }

    /// The event by which another node learns of the current instance of a node.
    pub(crate) fn rebind_event(&self, of: Node) -> Event {
        Event::Rebind { of, start_counter: self.replica(of).instances[usize::from(of)] }
    }

    /// Every replica on a live node, with its slot and node.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (u8, Node, &Group)> {
        self.slots.iter().enumerate().flat_map(|(slot, slot_state)| {
            let held = slot_state.replicas.iter().enumerate();
            held.filter_map(move |(node, replica)| {
                Some((slot as u8, node as Node, replica.group.as_ref()?))
            })
        })
    }

    /// The state after `action`; `None` if the action changes nothing.
    pub(crate) fn after(&self, interner: &Interner, action: Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Deliver { at, expired } => {
                let InFlight { slot, sent, .. } = next.take_message(at);
                let event = Event::Receive(sent.envelope);
                let changed = next.apply_event(interner, slot, sent.to, event, expired);
                // Delivery without expiry is a separate action.
                if expired && !changed {
                    return None;
                }
            }
            Action::Lose { at } => {
                next.net.remove(at.into());
            }
            Action::Event { slot, node, event, expired } => {
                if !next.apply_event(interner, slot, node, event, expired) {
                    return None;
                }
                // This only adds a message in flight, so without a budget it could repeat forever.
                if matches!(event, Event::Epoch { .. }) && next.slots == self.slots {
                    next.budget.probes = next.budget.probes.checked_sub(1)?;
                }
                next.spend(event);
            }
            Action::Reconnect(node) => next.reconnect(interner, node),
            Action::Crash(node) => next.crash(interner, node),
            Action::Permit(action) => next.apply_permit_action(interner, action)?,
        }
        if interner.has_disks {
            next.record_permitted_losses();
        }
        next.check_invariants();
        if next.read_leases.is_some() {
            next.check_local_reads(interner);
        }
        Some(next)
    }

    /// Takes a message out of the network. Earlier messages on its link count as lost only now:
    /// until they are overtaken, they may still arrive.
    fn take_message(&mut self, at: u8) -> InFlight {
        let taken = self.net.remove(at.into());
        let mut before = 0..at;
        self.net.retain(|flight| before.next().is_none() || flight.link() != taken.link());
        taken
    }

    /// Applies an event. Returns whether it had an effect and, with `expired`, whether the expiry
    /// made a difference.
    pub(crate) fn apply_event(
        &mut self,
        interner: &Interner,
        slot: u8,
        node: Node,
        event: Event,
        expired: bool,
    ) -> bool {
        let slot_state = &mut self.slots[usize::from(slot)];
        let epochs = &mut self.epochs[usize::from(node)];
        let before = slot_state.replicas[usize::from(node)];
        let outcome = interner.outcome_of(node, *epochs, expired, before, event);
        if expired && *interner.outcome_of(node, *epochs, false, before, event) == *outcome {
            return false;
        }
        let changed =
            outcome.replica != before || outcome.epochs != *epochs || !outcome.sent.is_empty();
        *epochs = outcome.epochs;
        slot_state.replicas[usize::from(node)] = outcome.replica;
        slot_state.observed |= outcome.acknowledged;
        if interner.has_disks {
            self.record_durability(event, &outcome);
        }
        if matches!(event, Event::Restart(_)) {
            self.net.retain(|flight| flight.sent.to != node);
        }
        self.check_outcome(slot, node, event, before, &outcome);
        for sent in &outcome.sent {
            self.send(InFlight { slot, from: node, sent: *sent });
        }
        changed
    }

    fn send(&mut self, flight: InFlight) {
        let Sent { to, envelope, .. } = flight.sent;
        if self.is_alive(to) && envelope.to == self.replica(to).id_of(to) {
            let at = self.net.partition_point(|other| other.link() <= flight.link());
            self.net.insert(at, flight);
        }
    }

    fn spend(&mut self, event: Event) {
        if event == Event::StartNewEra {
            // The lease grants of the crashed nodes have expired by then.
            for node in (0..NODES).filter(|node| self.dead >> node & 1 == 1) {
                self.epochs[node] = [u8::MAX; NODES];
            }
        }
        self.written += u8::from(matches!(event, Event::Write(_)));
        if let Some(budget) = self.budget.counter_for(event) {
            *budget -= 1;
        }
    }

    fn cut_off(&mut self, node: Node) {
        self.net.retain(|flight| flight.from != node && flight.sent.to != node);
    }

    fn reconnect(&mut self, interner: &Interner, node: Node) {
        self.budget.reconnects = self.budget.reconnects.saturating_sub(1);
        self.cut_off(node);
        let all: Vec<_> = self.replicas().map(|(slot, at, _)| (slot, at)).collect();
        for (slot, at) in all {
            for other in (0..NODES as Node).filter(|other| (at == node) != (*other == node)) {
                self.apply_event(interner, slot, at, Event::Reconnect(other), false);
            }
        }
    }

    fn crash(&mut self, interner: &Interner, node: Node) {
        self.budget.crashes -= 1;
        self.cut_off(node);
        self.dead |= 1 << node;
        for slot_state in &mut self.slots {
            let replica = &mut slot_state.replicas[usize::from(node)];
            // Its lease grants outlive it.
            let Replica { instances, earlier_grants, .. } = **replica;
            *replica = interner.intern(Replica { instances, earlier_grants, ..Replica::default() });
        }
    }

    /// A snapshot's chunks have no numbers, so they arrive in order or are lost with their link.
    fn may_arrive(&self, at: usize) -> bool {
        let link = self.net[at].link();
        link.3 == Lane::Ordinary || self.net[..at].iter().all(|flight| flight.link() != link)
    }

    /// The messages that may be lost to get back under the in-flight bound.
    pub(crate) fn losses(&self) -> impl Iterator<Item = Action> {
        let flights = self.net.iter().enumerate();
        let lost = flights.filter(|(_, flight)| flight.sent.lane == Lane::Ordinary);
        lost.map(|(at, _)| Action::Lose { at: at as u8 })
    }

    /// Whether a recovery poll would choose this replica: too few voters are left for a majority,
    /// and no replica is further ahead.
    fn may_start_new_era(&self, slot: u8, group: &Group) -> bool {
        let nodes = group.config().voters.iter().filter(|voter| !is_placeholder(**voter));
        let voters = nodes.filter(|voter| self.is_alive(node_of(**voter)));
        self.budget.new_eras > 0
            && voters.count() < group.config().majority()
            && self.replicas().all(|(of, _, other)| of != slot || other.last() <= group.last())
    }

    /// Adds every enabled action to `actions`.
    pub(crate) fn actions(&self, bounds: &Bounds, actions: &mut Vec<Action>) {
        for at in (0..self.net.len()).filter(|at| self.may_arrive(*at)) {
            let deliver = |expired| Action::Deliver { at: at as u8, expired };
            actions.extend([false, true].map(deliver));
        }
        for (slot, node, group) in self.replicas() {
            let mut add = |event, expired| {
                if self.budget.clone().counter_for(event).is_none_or(|budget| *budget > 0) {
                    actions.push(Action::Event { slot, node, event, expired });
                }
            };
            add(Event::Tick, false);
            add(Event::PassVote, false);
            if self.may_start_new_era(slot, group) {
                add(Event::StartNewEra, false);
                add(Event::StartNewEra, true);
            }
            if !group.is_leader() {
                add(Event::DiscardEntries, false);
                if bounds.candidates.contains(&id(node)) {
                    add(Event::Campaign, false);
                    add(Event::Campaign, true);
                }
                if group.awaits_more_voters() {
                    add(Event::CampaignWithoutMoreVoters, true);
                }
                continue;
            }
            add(Event::Write(self.written), false);
            add(Event::RequestFsyncs, false);
            // Save the migration steps for the new era, if one is to come.
            if self.budget.new_eras == 0 {
                add(Event::Rebalance(bounds.desired), false);
            }
            add(Event::OpenSnapshot(self.budget.snapshots), false);
            add(Event::SendChunk, false);
            add(Event::Reserve { informs: false }, false);
            add(Event::Reserve { informs: true }, false);
            for of in (0..NODES as Node).filter(|of| *of != node && self.is_alive(*of)) {
                add(Event::ContinueWithout(of), false);
                let epoch = self.epochs[usize::from(of)][usize::from(node)];
                add(Event::Epoch { of, epoch }, false);
            }
        }
        for node in (0..NODES as Node).filter(|node| self.is_alive(*node)) {
            actions.extend((self.budget.reconnects > 0).then_some(Action::Reconnect(node)));
            let may_crash = self.budget.crashes > 0 && bounds.may_crash.contains(&id(node));
            actions.extend(may_crash.then_some(Action::Crash(node)));
            if bounds.has_disks() {
                self.disk_actions(bounds, node, actions);
            }
        }
        self.permit_actions(actions);
    }

    /// Adds the enabled actions of a live node that only models with disks have.
    fn disk_actions(&self, bounds: &Bounds, node: Node, actions: &mut Vec<Action>) {
        let mut add = |event| actions.push(Action::Event { slot: 0, node, event, expired: false });
        let replica = self.replica(node);
        for of in (0..NODES as Node).filter(|of| replica.id_of(*of) != self.replica(*of).id_of(*of))
        {
            add(self.rebind_event(of));
        }
        let Some(disk) = &replica.disk else { return };
        if disk.can_finish_fsync() {
            add(Event::Fsync);
        }
        let may_restart = bounds.may_restart.contains(&id(node));
        if disk.mode() == DiskMode::Behind {
            add(Event::RepairDisk);
        } else if may_restart && self.budget.stalls > 0 {
            add(Event::Stall);
        }
        if may_restart && self.budget.restarts > 0 {
            disk.stops().map(Event::Restart).for_each(add);
        }
    }
}
