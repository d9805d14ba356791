//! Forecasts the cluster with more or fewer members, as a pure function of one node's status.
//!
//! Nodes report their memory and the sizes of single-slot databases. The forecast assumes that all
//! other data is spread evenly over the slots.

mod growth;
mod leave;
mod outlook;
mod survival;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, RangeInclusive};

use piccolo_admin_api::shortage::PLACEMENT_PERCENT_MAX;
use piccolo_admin_api::status::{MemberState, MemberStatus, NodeHealth, Status};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;

use super::view::Diagnostics;

/// The running members, and the size and owners of each slot.
pub(super) struct Forecast<'a> {
    status: &'a Status,
    nodes: Vec<Node<'a>>,
    /// The target placement.
    ranges: Vec<Range>,
    sizes: SlotSizes,
    are_workers_vetoed: bool,
    is_cache: bool,
    /// Whether replicas are elsewhere than in the target placement.
    has_misplaced_replicas: bool,
    /// Whether the counts of slots that lack a replica only reflect migrations.
    is_only_rebalancing: bool,
    /// The names of the absent members that nothing waits for.
    former_members: BTreeSet<&'a String>,
    /// The voters on users in the order of their names, as indexes into `nodes` if they run.
    user_voters: Vec<Option<usize>>,
}

/// A running member.
struct Node<'a> {
    member: &'a MemberStatus,
    worker: Option<String>,
    team: Option<u32>,
    /// The default until the member has reported.
    health: NodeHealth,
    /// The estimated size of the replicas that the target placement gives it.
    assigned: Size,
    /// The bytes by which that estimate is known to be too low, for example because of hash tags.
    error_bytes: i64,
}

/// Consecutive slots with the same owners.
struct Range {
    size: Size,
    /// The owners that run, as indexes into [`Forecast::nodes`].
    owners: Vec<usize>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    bytes: u64,
    /// The part of `bytes` that no eviction policy frees.
    unevictable_bytes: u64,
}

/// The size of one replica of each slot.
struct SlotSizes {
    /// The size of all spread databases together.
    spread_bytes: u64,
    /// The single-slot databases and the largest known slot, by slot number.
    databases: Vec<(u16, Size)>,
}

impl<'a> Forecast<'a> {
    pub(super) fn of(status: &'a Status, diagnostics: &Diagnostics) -> Self {
        let reports: BTreeMap<_, _> = status.nodes.iter().map(|it| (&it.name, it)).collect();
        let running = || status.members.iter().filter(|it| !it.state.is_dead_or_gone());
        let node = |member: &'a MemberStatus| {
            let health = reports.get(&member.name).copied().cloned().unwrap_or_default();
            let worker = diagnostics.workers.get(&member.name).cloned();
            let team = diagnostics.member_details.get(&member.name).and_then(|it| it.team);
            Node { member, worker, team, health, assigned: Size::default(), error_bytes: 0 }
        };
        let mut nodes: Vec<_> = running().map(node).collect();
        let indexes: BTreeMap<_, _> = running().map(|it| &it.name).zip(0_usize..).collect();
        let sizes = SlotSizes::estimate(&nodes, status.copies, diagnostics);
        let mut ranges = Vec::with_capacity(status.ring.len());
        for range in &status.ring {
            let size = sizes.of(range.first..=range.last);
            let owners: Vec<_> =
                range.owners.iter().filter_map(|name| indexes.get(name).copied()).collect();
            for &owner in &owners {
                nodes[owner].assigned += size;
            }
            ranges.push(Range { size, owners });
        }
        // Only at rest does each node hold exactly what is assigned to it.
        if nodes.iter().all(|it| it.stays() && it.health.ready && it.health.moves.slots_left == 0) {
            for node in &mut nodes {
                node.error_bytes =
                    node.health.memory_used_bytes.wrapping_sub(node.assigned.bytes).cast_signed();
            }
        }
        let has_misplaced_replicas = !diagnostics.shortage.nodes.is_empty()
            || nodes.iter().any(|it| it.health.moves.slots_left > 0);
        let is_retired = |name| diagnostics.member_details.get(name).is_some_and(|it| it.retired);
        let former = status.members.iter().filter(|it| it.lapsed || is_retired(&it.name));
        let user_voters =
            diagnostics.service.user_voters.iter().map(|it| indexes.get(it).copied()).collect();
        Self {
            user_voters,
            status,
            nodes,
            ranges,
            sizes,
            are_workers_vetoed: diagnostics.are_workers_vetoed,
            is_cache: diagnostics.cache.is_some(),
            has_misplaced_replicas,
            is_only_rebalancing: diagnostics.changes.is_some_and(|it| it.is_only_rebalancing),
            former_members: former.map(|it| &it.name).collect(),
        }
    }

    /// The members, without the absent ones that nothing waits for.
    fn counted_members(&self) -> impl Iterator<Item = &'a MemberStatus> {
        self.status.members.iter().filter(|it| !self.former_members.contains(&it.name))
    }

    fn replicas(&self) -> usize {
        self.status.copies as usize
    }
}

impl Node<'_> {
    fn stays(&self) -> bool {
        self.member.state != MemberState::Leaving
    }

    /// Its memory use with replicas of this estimated size, before any eviction.
    fn bytes_with(&self, held: Size) -> u64 {
        held.bytes.saturating_add_signed(self.error_bytes)
    }

    /// The part of [`Self::bytes_with`] that it cannot evict.
    fn required_bytes_with(&self, held: Size) -> u64 {
        if self.health.evicts { held.unevictable_bytes } else { self.bytes_with(held) }
    }

    /// The bytes that it would still accept; `None` if `held` does not fit.
    fn room_with(&self, held: Size) -> Option<u64> {
        let fill_max = match self.health.memory_limit_bytes {
            0 => u64::MAX,
            limit => limit.saturating_mul(PLACEMENT_PERCENT_MAX) / 100,
        };
        fill_max.checked_sub(self.required_bytes_with(held))
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.unevictable_bytes = self.unevictable_bytes.saturating_add(other.unevictable_bytes);
    }
}

impl SlotSizes {
    /// Divides the memory of all nodes by the mean number of replicas. Neither depends on how far
    /// a rebalancing has got.
    fn estimate(nodes: &[Node<'_>], replicas: u32, diagnostics: &Diagnostics) -> Self {
        let locator = diagnostics.locator.as_ref().unwrap_or(Locator::plain());
        // By number, since two nodes report a database whose leader has just changed.
        let led = nodes.iter().flat_map(|node| &node.health.databases);
        let mut by_number: BTreeMap<_, _> = led
            .map(|it| (it.number, Size { bytes: it.bytes, unevictable_bytes: it.bytes }))
            .collect();
        let bytes = diagnostics.shared_slot.as_ref().map_or(0, |it| it.bytes);
        let shared = Size { bytes, unevictable_bytes: 0 };
        let first_shared = locator.single_slot_databases().databases().next();
        by_number.extend(first_shared.map(|database| (database.number(), shared)));
        let with_slot =
            |(number, size)| Some((locator.database_slot(Database::new(number)?)?.number(), size));
        let mut databases: Vec<_> = by_number.into_iter().filter_map(with_slot).collect();
        // The nodes' memory does not show a large key group while each node holds every slot.
        if let Some((slot, bytes)) = diagnostics.largest_slot
            && databases.iter().all(|(known, _)| *known != slot.number())
        {
            databases.push((slot.number(), Size { bytes, unevictable_bytes: 0 }));
        }

        let sum = |of: fn(&NodeHealth) -> u64| -> u128 {
            nodes.iter().map(|node| u128::from(of(&node.health))).sum()
        };
        let (slots, holders) = (u128::from(Slot::COUNT), sum(|it| it.memory_used_bytes.min(1)));
        let missing = sum(|it| it.slots_under_replicated.into());
        let held = (slots * u128::from(replicas)).saturating_sub(missing).min(slots * holders);
        let total = sum(|it| it.memory_used_bytes) * slots / held.max(slots);
        let total = u64::try_from(total).unwrap_or(u64::MAX);
        let spread_bytes = databases.iter().fold(total, |rest, it| rest.saturating_sub(it.1.bytes));
        Self { spread_bytes, databases }
    }

    /// The sizes of adjacent ranges add up exactly, however the slots are divided.
    fn of(&self, slots: RangeInclusive<u16>) -> Size {
        let below = |end| u128::from(self.spread_bytes) * u128::from(end) / u128::from(Slot::COUNT);
        let bytes = (below(slots.end() + 1) - below(*slots.start())) as u64;
        let mut size = Size { bytes, unevictable_bytes: 0 };
        for (_, database) in self.databases.iter().filter(|(slot, _)| slots.contains(slot)) {
            size += *database;
        }
        size
    }
}

#[cfg(test)]
pub(crate) mod tests;
