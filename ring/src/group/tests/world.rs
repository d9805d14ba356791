//! A simulation of three replicas, their links and their faults.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::ids::{NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Records, SlotMessage};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::group::{Effect, Group, Lane, NeverExpiringGrants, Presence, Role};

pub(super) const NODES: usize = 3;
pub(super) const RING: u64 = 1;
pub(super) const ORIGIN: Version = Version { term: Term(1), seq: 0 };

/// A slot whose entries are one number each, under the "hash" 0..16; records are (hash, number).
#[derive(Default)]
pub(super) struct Replica {
    pub(super) group: Option<Group>,
    pub(super) entries: BTreeMap<u8, u8>,
    staged: BTreeMap<u8, u8>,
}

type Link = (usize, usize, bool);

pub(super) struct World {
    pub(super) replicas: Vec<Replica>,
    pub(super) links: BTreeMap<Link, VecDeque<SlotMessage>>,
    leaders: BTreeMap<(u64, u32), usize>,
    /// What was acknowledged: the last committed value of each entry.
    pub(super) acknowledged: BTreeMap<u8, (Version, u8)>,
    /// Uncommitted writes, each with the node that made it.
    pending: Vec<(usize, Version, u8, u8)>,
    pub(super) snapshot: u64,
    /// The probability that a receiver cannot decode records.
    pub(super) decode_failure_rate: f64,
    pub(super) rng: Xoshiro256PlusPlus,
}

pub(super) fn id(node: usize) -> NodeId {
    NodeId(node as u128 + 1)
}

pub(super) fn always_reachable(_: NodeId) -> Presence {
    Presence::Here
}

fn apply_records(entries: &mut BTreeMap<u8, u8>, records: &[u8]) {
    for pair in records.chunks(2) {
        entries.insert(pair[0], pair[1]);
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut replicas: Vec<Replica> = (0..NODES).map(|_| Replica::default()).collect();
        replicas[0].group = Some(Group::create(id(0), Slot::default(), ORIGIN, None));
        Self {
            replicas,
            links: BTreeMap::new(),
            leaders: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            pending: Vec::new(),
            snapshot: 0,
            decode_failure_rate: 0.0,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    pub(super) fn run_effects(&mut self, node: usize, effects: Vec<Effect>) {
        for effect in effects {
            let records = matches!(effect, Effect::Apply(..) | Effect::AddAside(_));
            if records && self.rng.random_bool(self.decode_failure_rate) {
                let (mut out, group) = (Vec::new(), self.group(node));
                match effect {
                    Effect::Apply(..) => group.discard_entries(group.last(), &mut out),
                    _ => group.refuse_snapshot(&mut out),
                }
                return self.run_effects(node, out);
            }
            let replica = &mut self.replicas[node];
            match effect {
                Effect::Send { to, lane, message } => {
                    let link = (node, to.0 as usize - 1, lane == Lane::Bulk);
                    self.links.entry(link).or_default().push_back(message);
                }
                Effect::Apply(_, records) => apply_records(&mut replica.entries, &records),
                Effect::BeginAside | Effect::DropAside => replica.staged.clear(),
                Effect::AddAside(records) => apply_records(&mut replica.staged, &records),
                Effect::InstallAside => replica.entries = std::mem::take(&mut replica.staged),
                Effect::Leads => {
                    let group = replica.group.as_ref().unwrap();
                    let era_and_term = (group.era().0, group.term().0);
                    assert_eq!(
                        *self.leaders.entry(era_and_term).or_insert(node),
                        node,
                        "{era_and_term:?}"
                    );
                }
                Effect::Committed => self.acknowledge(node),
                Effect::Void => {
                    replica.entries.clear();
                    replica.staged.clear();
                }
                Effect::Drop => {
                    replica.entries.clear();
                    replica.staged.clear();
                    replica.group = None;
                }
                Effect::Deposed | Effect::Abandon => {
                    panic!("nobody is deposed: leaders only give up")
                }
                Effect::Serves | Effect::Follows => {}
            }
        }
    }

    fn acknowledge(&mut self, node: usize) {
        let committed = self.replicas[node].group.as_ref().unwrap().committed();
        self.pending.retain(|(owner, version, key, value)| {
            let held = *owner == node && *version <= committed;
            if held {
                self.acknowledged.insert(*key, (*version, *value));
            }
            !held
        });
    }

    pub(super) fn step(&mut self, desired: usize) {
        match self.rng.random_range(0..100) {
            0..50 => self.deliver(),
            50..70 => self.write(),
            70..80 => self.advance_snapshots(),
            80..90 => self.rebalance(desired),
            90..93 => self.break_links(),
            _ => self.tick(),
        }
        self.check();
    }

    pub(super) fn deliver(&mut self) {
        let busy: Vec<Link> =
            self.links.iter().filter(|(_, q)| !q.is_empty()).map(|(link, _)| *link).collect();
        if busy.is_empty() {
            return;
        }
        let link = busy[self.rng.random_range(0..busy.len())];
        let message = self.links.get_mut(&link).and_then(VecDeque::pop_front).unwrap();
        let (from, to, _) = link;
        self.receive(from, to, message);
    }

    pub(super) fn receive(&mut self, from: usize, to: usize, message: SlotMessage) {
        let mut out = Vec::new();
        let replica = &mut self.replicas[to];
        if replica.group.is_none() {
            match Group::handle_without_replica(id(to), id(from), &message, None) {
                Ok(group) => replica.group = Some(group),
                Err(effect) => out.extend(effect.map(|effect| *effect)),
            }
        }
        if let Some(group) = &mut replica.group {
            group.receive(id(from), message, RING, &NeverExpiringGrants, &mut out);
        }
        self.run_effects(to, out);
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..NODES).find(|n| self.replicas[*n].group.as_ref().is_some_and(Group::serves))
    }

    pub(super) fn write(&mut self) {
        let Some(node) = self.leader() else { return };
        let (key, value) = (self.rng.random_range(0..16), self.rng.random());
        let replica = &mut self.replicas[node];
        let group = replica.group.as_mut().unwrap();
        // A reader must find what was acknowledged.
        if let Some((_, value)) = self.acknowledged.get(&key)
            && !self.pending.iter().any(|(_, _, pending, _)| *pending == key)
        {
            assert_eq!(replica.entries.get(&key), Some(value), "entry {key} at {node}");
        }
        replica.entries.insert(key, value);
        let version = group.next_version();
        self.pending.push((node, version, key, value));
        let mut out = Vec::new();
        if group.is_alone() {
            group.advance_alone(version);
            out.push(Effect::Committed);
        } else if self.rng.random_bool(0.02) {
            group.append_unsent(&mut out);
        } else {
            let records = Records::from(vec![key, value]);
            let mut behind_cursor = |cursor| (u64::from(key) < cursor).then(|| records.clone());
            group.append(records.clone(), &mut behind_cursor, &mut out);
        }
        self.run_effects(node, out);
    }

    pub(super) fn advance_snapshots(&mut self) {
        for node in 0..NODES {
            let Replica { group: Some(group), entries, .. } = &mut self.replicas[node] else {
                continue;
            };
            let mut out = Vec::new();
            for follower in group.followers_needing_snapshot().collect::<Vec<_>>() {
                self.snapshot += 1;
                // Sometimes the receiver has a different ring.
                let ring = if self.rng.random_bool(0.2) { RING + 1 } else { RING };
                group.open_snapshot(follower, self.snapshot, ring, &mut out);
            }
            for (to, _, cursor) in group.snapshots().collect::<Vec<_>>() {
                let cursor = cursor.below;
                let next = (cursor < 12).then_some(cursor + 4);
                let upto = next.map_or(u8::MAX, |next| next as u8 - 1);
                let records: Records =
                    entries.range(cursor as u8..=upto).flat_map(|(k, v)| [*k, *v]).collect();
                group.send_snapshot_chunk(to, records, next.map(Into::into), &mut out);
            }
            self.run_effects(node, out);
        }
    }

    pub(super) fn rebalance(&mut self, desired: usize) {
        for node in 0..NODES {
            let Some(group) = &mut self.replicas[node].group else { continue };
            let mut out = Vec::new();
            let step = group.next_step(&[id(desired)], &always_reachable);
            group.take_step(step, &mut out);
            self.run_effects(node, out);
        }
    }

    /// Reconnects all links between two random nodes, which loses the messages in flight.
    fn break_links(&mut self) {
        let (a, b) = (self.rng.random_range(0..NODES), self.rng.random_range(0..NODES));
        for (from, to) in [(a, b), (b, a)] {
            self.links.remove(&(from, to, false));
            self.links.remove(&(from, to, true));
            let Some(group) = &mut self.replicas[from].group else { continue };
            let mut out = Vec::new();
            group.link_renewed(id(to), &mut out);
            self.run_effects(from, out);
        }
    }

    pub(super) fn tick(&mut self) {
        let leader = self.leader();
        for node in 0..NODES {
            let Some(group) = &mut self.replicas[node].group else { continue };
            let mut out = Vec::new();
            group.tick(&NeverExpiringGrants, &mut out);
            if let Some(leader) = leader {
                group.report_position_to(id(leader), &NeverExpiringGrants, &mut out);
            }
            self.run_effects(node, out);
        }
    }

    /// Delivers all messages in flight, and the messages that they cause.
    pub(super) fn deliver_all(&mut self) {
        while self.links.values().any(|queue| !queue.is_empty()) {
            self.deliver();
        }
    }

    /// Makes the second node a voter of the slot that the first one leads.
    pub(super) fn add_voter(&mut self) {
        self.rebalance(1);
        while self.replicas[0].group.as_ref().unwrap().config().voters.len() < 2 {
            self.advance_snapshots();
            self.deliver_all();
            self.rebalance(1);
        }
        self.deliver_all();
    }

    pub(super) fn group(&mut self, node: usize) -> &mut Group {
        self.replicas[node].group.as_mut().unwrap()
    }

    pub(super) fn check(&self) {
        for Replica { group, staged, .. } in &self.replicas {
            let is_staging = group.as_ref().is_some_and(|group| {
                matches!(group.role, Role::Follower { staged_snapshot: Some(_), .. })
            });
            assert!(is_staging || staged.is_empty(), "a part of a snapshot is left");
        }
        let serving =
            self.replicas.iter().filter(|r| r.group.as_ref().is_some_and(Group::serves)).count();
        assert!(serving <= 1, "{serving} leaders serve");
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            let (a, b) = (&self.replicas[a], &self.replicas[b]);
            if let (Some(x), Some(y)) = (&a.group, &b.group)
                && x.last() == y.last()
            {
                assert_eq!(a.entries, b.entries, "same last version, different entries");
            }
        }
    }
}
