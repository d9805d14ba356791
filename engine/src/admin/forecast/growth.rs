//! How many nodes to add for more capacity, and in which zones.
//!
//! The names of future nodes are unknown, and a placement for each attempt would take too long. So
//! the forecast starts from the present ring, and gives each node the most that a placement may.

use std::collections::BTreeMap;

use piccolo_admin_api::forecast::{Growth, SPREADING_ADVICE};
use piccolo_admin_api::status::MemberState::{Alive, Joining, Left};
use piccolo_ring::placement::{Candidate, slot_caps};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_text::plural::{abridged, count_phrase, join_names};

use super::{Forecast, Node};

/// A smaller gain is within the differences between the shares of equal nodes.
const GAIN_PERCENT_MIN: u32 = 10;

/// Bounds the work in a large cluster, which gets advice for a smaller gain.
const ADDED_NODES_MAX: usize = 32;

/// A few keys are never spread evenly, and say nothing about the keys to come.
const REPRESENTATIVE_BYTES_MIN: u64 = 8 << 20;

/// The nodes that hold slots, followed by the added ones.
struct Layout {
    candidates: Vec<Candidate>,
    /// One for each candidate.
    loads: Vec<Load>,
    replicas: usize,
    /// The size of each slot, apart from [`Load::large_slot_bytes`].
    slot_bytes: f64,
}

#[derive(Clone, Copy)]
struct Load {
    slots: u64,
    /// The data in single-slot databases and oversized slots, which no join divides.
    large_slot_bytes: f64,
    /// The memory limit, or the weight unless all nodes have a limit.
    memory: f64,
}

impl Forecast<'_> {
    /// Enough for a verdict, which only asks whether nodes would help. Health checks are frequent,
    /// and each simulated join places all slots.
    pub(in crate::admin) fn growth_if_slots_are_large(&self) -> Option<Growth> {
        self.layout()?.describe_large_slots().and_then(|_| self.growth())
    }

    /// `None` without a cluster, and while a member is absent or leaving.
    pub(in crate::admin) fn growth(&self) -> Option<Growth> {
        self.status.cluster.as_ref()?;
        if !self.counted_members().all(|it| matches!(it.state, Alive | Joining | Left)) {
            return None;
        }
        let mut layout = self.layout()?;
        let (present, large_slots) = (layout.loads.len(), layout.describe_large_slots());
        // Without followers, a full node that evicts does not keep the others from filling.
        let fills_every_node = layout.replicas == 1
            && large_slots.is_none()
            && self.nodes.iter().all(|it| it.health.evicts);
        let (capacity, replication) =
            (layout.capacity(fills_every_node), layout.describe_replication());
        let mut growth = Growth::default();
        while growth.gain_percent < GAIN_PERCENT_MIN
            && growth.nodes < ADDED_NODES_MAX.min(present + layout.replicas)
        {
            layout.add_node();
            growth.nodes += 1;
            let factor = layout.capacity(fills_every_node) / capacity;
            growth.gain_percent = (100.0 * (factor - 1.0)).round() as u32;
        }
        if let Some(reason) =
            large_slots.as_ref().filter(|_| growth.gain_percent < GAIN_PERCENT_MIN)
        {
            let text = format!("more nodes do not help, since {reason}: {SPREADING_ADVICE}");
            return Some(Growth { text, ..Growth::default() });
        }
        for added in layout.candidates.drain(present..).filter(|it| !it.zone.is_empty()) {
            *growth.zones.entry(added.zone).or_default() += 1;
        }
        growth.text = describe(&growth, replication.or(large_slots));
        Some(growth)
    }

    /// `None` if no node has a slot.
    fn layout(&self) -> Option<Layout> {
        let mut slots = vec![0; self.nodes.len()];
        for (range, bounds) in self.ranges.iter().zip(&self.status.ring) {
            for &owner in &range.owners {
                slots[owner] += u64::from(bounds.last - bounds.first) + 1;
            }
        }
        let holders = || {
            let all = self.nodes.iter().zip(slots.iter().copied());
            all.filter(|(node, slots)| node.member.weight > 0 && *slots > 0)
        };
        // Nodes that evict are all full, whatever their slots.
        let bytes = |node: &Node<'_>| {
            if node.health.evicts { node.assigned.bytes } else { node.bytes_with(node.assigned) }
        };
        // An application that uses single-slot databases will store its further keys there too.
        let has_data = holders().any(|(node, _)| bytes(node) >= REPRESENTATIVE_BYTES_MIN)
            || self.sizes.databases.iter().any(|(_, size)| size.bytes > self.sizes.spread_bytes);
        let has_limits = holders().all(|(node, _)| node.health.memory_limit_bytes > 0);
        // The node with the least data for each slot is taken to have no oversized slot.
        let mean = self.sizes.spread_bytes as f64 / f64::from(Slot::COUNT);
        let densities = holders().map(|(node, slots)| bytes(node) as f64 / slots as f64);
        let slot_bytes = densities.reduce(f64::min)?.min(mean);
        let describe = |(node, slots): (&Node<'_>, u64)| {
            let (name, zone, weight) =
                (node.member.name.clone(), node.member.zone.clone(), node.member.weight);
            let excess = bytes(node) as f64 - slot_bytes * slots as f64;
            let large_slot_bytes = if has_data { excess } else { 0.0 };
            let memory =
                if has_limits { node.health.memory_limit_bytes as f64 } else { weight.into() };
            (
                Candidate { name, id: NodeId::NONE, zone, weight },
                Load { slots, large_slot_bytes, memory },
            )
        };
        let (candidates, loads) = holders().map(describe).unzip();
        let slot_bytes = if has_data { slot_bytes } else { 1.0 };
        let mut layout = Layout { candidates, loads, replicas: self.replicas().max(1), slot_bytes };
        // A full cluster gives up the larger shares that workers cause.
        layout.apply_caps();
        Some(layout)
    }
}

impl Layout {
    fn bytes(&self, load: &Load) -> f64 {
        load.large_slot_bytes + self.slot_bytes * load.slots as f64
    }

    fn usage(&self, load: &Load) -> f64 {
        self.bytes(load) / load.memory
    }

    /// The index of the node that would reach its limit first.
    fn fullest(&self) -> usize {
        let usages = self.loads.iter().map(|it| self.usage(it)).enumerate();
        usages.max_by(|one, other| one.1.total_cmp(&other.1)).map_or(0, |(index, _)| index)
    }

    /// A number that is proportional to the data that fits, if all slots grow by the same factor.
    fn capacity(&self, fills_every_node: bool) -> f64 {
        if fills_every_node {
            return self.loads.iter().map(|it| it.memory).sum();
        }
        1.0 / self.usage(&self.loads[self.fullest()])
    }

    fn nodes_by_zone(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for candidate in &self.candidates {
            *counts.entry(candidate.zone.as_str()).or_default() += 1;
        }
        counts
    }

    /// Adds a node like the fullest. If each zone holds every key, only a node of the same zone
    /// relieves that one. Otherwise the smallest zone grows, which keeps the zones balanced.
    fn add_node(&mut self) {
        let (fullest, zones) = (self.fullest(), self.nodes_by_zone());
        let mut candidate = self.candidates[fullest].clone();
        if zones.len() != self.replicas
            && let Some((zone, _)) = zones.iter().min_by_key(|(_, count)| **count)
        {
            (*zone).clone_into(&mut candidate.zone);
        }
        self.candidates.push(candidate);
        self.loads.push(Load { slots: u64::MAX, large_slot_bytes: 0.0, ..self.loads[fullest] });
        self.apply_caps();
    }

    fn apply_caps(&mut self) {
        for (load, cap) in self.loads.iter_mut().zip(slot_caps(&self.candidates, self.replicas)) {
            load.slots = load.slots.min(cap);
        }
    }

    /// Why replication keeps some joins from adding capacity, if it does.
    fn describe_replication(&self) -> Option<String> {
        let replicas = self.replicas;
        if self.loads.len() < replicas {
            return Some(format!("up to {replicas} nodes add no room, since each holds every key"));
        }
        (replicas > 1 && self.nodes_by_zone().len() == replicas).then(|| {
            "each zone holds every key, so a join helps only once all the fullest zones have grown"
                .into()
        })
    }

    /// Says so if most data of the fullest node cannot be divided.
    fn describe_large_slots(&self) -> Option<String> {
        let fullest = self.fullest();
        let (name, load) = (&self.candidates[fullest].name, &self.loads[fullest]);
        let percent = 100.0 * load.large_slot_bytes / self.bytes(load);
        (percent >= 50.0).then(|| {
            format!(
                "{percent:.0} % of the data of {name} is in slots that cannot be split (a \
                 single-slot database, a key group, a hashtag or a large key)"
            )
        })
    }
}

fn describe(Growth { nodes, zones, gain_percent, .. }: &Growth, reason: Option<String>) -> String {
    let parts: Vec<_> =
        zones.iter().map(|(zone, count)| format!("{count} in zone {zone}")).collect();
    let zones = if parts.is_empty() {
        String::new()
    } else {
        format!(" ({})", join_names(&abridged(&parts)))
    };
    let reason = reason.map(|it| format!("; {it}")).unwrap_or_default();
    let nodes = count_phrase(*nodes, "more node", "more nodes");
    format!("{nodes}{zones} would raise it by about {gain_percent} %{reason}")
}
