//! A small world of slots over nodes: its state, and every step that can follow.

use piccolo_ring::group::{Group, Lane, is_placeholder};

use crate::bonds::{self, Epochs};
use crate::bounds::Bounds;
use crate::budget::Budget;
use crate::judge::Fault;
use crate::kept::Kept;
use crate::replica::{Event, Known, Replica, Sent, Writes};
use crate::{NODES, Node, TERMS_MAX, id, node_of};

/// Slots of a world at most.
pub(crate) const SLOTS: usize = 2;

/// One state of a world.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct World {
    pub(crate) slots: [Places; SLOTS],
    /// Of each node, for each other.
    pub(crate) epochs: [Epochs; NODES],
    /// Sorted by link, in the order sent within each.
    pub(crate) net: Vec<Flight>,
    pub(crate) left: Budget,
    /// Nodes that forgot, or never were.
    dead: u8,
    written: u8,
    /// Whether no write may be acknowledged by one replica.
    pub(crate) needs_two_voters: bool,
    pub(crate) fault: Option<Fault>,
}

/// Who led in each term. One more than the highest is seen before it is left out.
pub(crate) type Leaders = [Option<Node>; TERMS_MAX + 2];

/// One slot, and what is remembered of it to judge what follows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Places {
    pub(crate) replicas: [Kept<Replica>; NODES],
    pub(crate) led: Leaders,
    /// What clients were told of.
    pub(crate) told: Writes,
    /// What two replicas have held at once; only kept where that is required.
    pub(crate) copied: Writes,
    /// The last config that was committed: its version, and a bit for each voter.
    pub(crate) config: (u32, u8),
}

/// A link of one slot between two nodes.
type Link = (u8, Node, Node, Lane);

/// A message under way.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Flight {
    pub(crate) slot: u8,
    pub(crate) from: Node,
    pub(crate) sent: Sent,
}

impl Flight {
    pub(crate) fn link(&self) -> Link {
        (self.slot, self.from, self.sent.to, self.sent.lane)
    }
}

/// One step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// This one arrives. Whatever was before it on its link is lost.
    Deliver { at: u8, lapsed: bool },
    /// It is lost, since there is no room.
    Lose { at: u8 },
    /// Something happens at a replica.
    Happen { slot: u8, node: Node, event: Event, lapsed: bool },
    /// A node begins anew with all that it held: every link to and from it is another.
    Restart(Node),
    /// It forgets all and comes back as somebody else.
    Die(Node),
}

impl World {
    /// So many slots over so many nodes, the first of which leads them all alone.
    pub(crate) fn new(known: &Known, slots: usize, nodes: Node) -> Self {
        let nothing = known.keep(Replica::default());
        let first = known.keep(Replica::first(0));
        let slots = std::array::from_fn(|slot| {
            let mut replicas = [nothing; NODES];
            let mut led = [None; TERMS_MAX + 2];
            if slot < slots {
                (replicas[0], led[1]) = (first, Some(0));
            }
            Places { replicas, led, told: 0, copied: 0, config: (0, 0) }
        });
        let epochs = [[bonds::FIRST; NODES]; NODES];
        let dead = !0 << nodes;
        Self {
            slots,
            epochs,
            net: Vec::new(),
            left: Budget::ENDLESS,
            dead,
            written: 0,
            needs_two_voters: false,
            fault: None,
        }
    }

    /// From now on only so much may happen.
    pub(crate) fn begin(&mut self, left: Budget, needs_two_voters: bool) {
        (self.left, self.written, self.needs_two_voters) = (left, 0, needs_two_voters);
    }

    fn lives(&self, node: Node) -> bool {
        self.dead >> node & 1 == 0
    }

    /// Every node that lives and holds a replica, with its slot.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (u8, Node, &Group)> {
        self.slots.iter().enumerate().flat_map(|(slot, places)| {
            let held = places.replicas.iter().enumerate();
            held.filter_map(move |(node, replica)| {
                Some((slot as u8, node as Node, replica.group.as_ref()?))
            })
        })
    }

    /// What follows if this happens; nothing if that changes nothing.
    pub(crate) fn after(&self, known: &Known, action: Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Deliver { at, lapsed } => {
                let Flight { slot, from, sent } = next.take(at);
                let event = Event::Receive { from, message: sent.message };
                let changed = next.happen(known, slot, sent.to, event, lapsed);
                // That nothing lapsed is a step of its own.
                if lapsed && !changed {
                    return None;
                }
            }
            Action::Lose { at } => {
                next.net.remove(at.into());
            }
            Action::Happen { slot, node, event, lapsed } => {
                if !next.happen(known, slot, node, event, lapsed) {
                    return None;
                }
                // It changes nothing but what is under way, so that it could go on for ever.
                if matches!(event, Event::Epoch { .. }) && next.slots == self.slots {
                    next.left.questions = next.left.questions.checked_sub(1)?;
                }
                next.spend(event);
            }
            Action::Restart(node) => next.restart(known, node),
            Action::Die(node) => next.die(known, node),
        }
        next.judge();
        Some(next)
    }

    /// What is lost is so for good when it is overtaken on its link: until then it may still come.
    fn take(&mut self, at: u8) -> Flight {
        let taken = self.net.remove(at.into());
        let mut before = 0..at;
        self.net.retain(|flight| before.next().is_none() || flight.link() != taken.link());
        taken
    }

    /// Returns whether anything came of it, and of the lapse, if there was one.
    fn happen(&mut self, known: &Known, slot: u8, node: Node, event: Event, lapsed: bool) -> bool {
        let places = &mut self.slots[usize::from(slot)];
        let epochs = &mut self.epochs[usize::from(node)];
        let before = places.replicas[usize::from(node)];
        let outcome = known.react(node, *epochs, lapsed, before, event);
        if lapsed && known.react(node, *epochs, false, before, event) == outcome {
            return false;
        }
        let changed =
            outcome.replica != before || outcome.epochs != *epochs || !outcome.sent.is_empty();
        *epochs = outcome.epochs;
        places.replicas[usize::from(node)] = outcome.replica;
        places.told |= outcome.told;
        self.judge_outcome(slot, node, event, before, &outcome);
        for sent in &outcome.sent {
            self.send(Flight { slot, from: node, sent: *sent });
        }
        changed
    }

    fn send(&mut self, flight: Flight) {
        if self.lives(flight.sent.to) {
            let at = self.net.partition_point(|other| other.link() <= flight.link());
            self.net.insert(at, flight);
        }
    }

    fn spend(&mut self, event: Event) {
        if event == Event::Revive {
            // What the dead had promised has run out by then.
            for node in (0..NODES).filter(|node| self.dead >> node & 1 == 1) {
                self.epochs[node] = [u8::MAX; NODES];
            }
        }
        self.written += u8::from(matches!(event, Event::Write(_)));
        if let Some(left) = self.left.of(event) {
            *left -= 1;
        }
    }

    fn cut_off(&mut self, node: Node) {
        self.net.retain(|flight| flight.from != node && flight.sent.to != node);
    }

    fn restart(&mut self, known: &Known, node: Node) {
        self.left.restarts = self.left.restarts.saturating_sub(1);
        self.cut_off(node);
        let all: Vec<_> = self.replicas().map(|(slot, at, _)| (slot, at)).collect();
        for (slot, at) in all {
            for other in (0..NODES as Node).filter(|other| (at == node) != (*other == node)) {
                self.happen(known, slot, at, Event::Renew(other), false);
            }
        }
    }

    fn die(&mut self, known: &Known, node: Node) {
        self.left.deaths -= 1;
        self.cut_off(node);
        self.dead |= 1 << node;
        for places in &mut self.slots {
            places.replicas[usize::from(node)] = known.keep(Replica::default());
        }
    }

    /// A snapshot comes in order, or is lost with its link: its pieces have no numbers.
    fn may_arrive(&self, at: usize) -> bool {
        let link = self.net[at].link();
        link.3 == Lane::Ordinary || self.net[..at].iter().all(|flight| flight.link() != link)
    }

    /// What can be lost to make room.
    pub(crate) fn losses(&self) -> impl Iterator<Item = Action> {
        let flights = self.net.iter().enumerate();
        let lost = flights.filter(|(_, flight)| flight.sent.lane == Lane::Ordinary);
        lost.map(|(at, _)| Action::Lose { at: at as u8 })
    }

    /// Whether a roll call may say so: most voters have forgotten, and nobody holds more.
    fn may_revive(&self, slot: u8, group: &Group) -> bool {
        let nodes = group.config().voters.iter().filter(|voter| !is_placeholder(**voter));
        let voters = nodes.filter(|voter| self.lives(node_of(**voter)));
        self.left.revivals > 0
            && voters.count() < group.config().majority()
            && self.replicas().all(|(of, _, other)| of != slot || other.last() <= group.last())
    }

    /// Every step that may follow.
    pub(crate) fn actions(&self, bounds: &Bounds, actions: &mut Vec<Action>) {
        for at in (0..self.net.len()).filter(|at| self.may_arrive(*at)) {
            let deliver = |lapsed| Action::Deliver { at: at as u8, lapsed };
            actions.extend([false, true].map(deliver));
        }
        for (slot, node, group) in self.replicas() {
            let mut add = |event, lapsed| {
                if self.left.clone().of(event).is_none_or(|left| *left > 0) {
                    actions.push(Action::Happen { slot, node, event, lapsed });
                }
            };
            add(Event::Resume, false);
            add(Event::PassVote, false);
            if self.may_revive(slot, group) {
                add(Event::Revive, false);
                add(Event::Revive, true);
            }
            if !group.is_leader() {
                add(Event::GiveUp, false);
                if bounds.candidates.contains(&id(node)) {
                    add(Event::Stand, false);
                    add(Event::Stand, true);
                }
                continue;
            }
            add(Event::Write(self.written), false);
            // Steps are kept for the new era, if one is to come.
            if self.left.revivals == 0 {
                add(Event::Rebalance(bounds.desired), false);
            }
            add(Event::Open(self.left.snapshots), false);
            add(Event::Walk, false);
            add(Event::Reserve { informs: false }, false);
            add(Event::Reserve { informs: true }, false);
            for of in (0..NODES as Node).filter(|of| *of != node && self.lives(*of)) {
                add(Event::GoOn(of), false);
                let epoch = self.epochs[usize::from(of)][usize::from(node)];
                add(Event::Epoch { of, epoch }, false);
            }
        }
        for node in (0..NODES as Node).filter(|node| self.lives(*node)) {
            actions.extend((self.left.restarts > 0).then_some(Action::Restart(node)));
            let may_die = self.left.deaths > 0 && bounds.mortals.contains(&id(node));
            actions.extend(may_die.then_some(Action::Die(node)));
        }
    }
}
