//! Stores a route for every slot in two bytes each, because every shard has the whole table. Most
//! slots share their leader, era and term with many others, so those are interned.

use std::collections::BTreeMap;

use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::slot_message::Route;

#[derive(Debug)]
pub(super) struct RouteTable {
    /// The index of each slot's entry.
    index_by_slot: Box<[u16]>,
    entries: Vec<Entry>,
    /// The indices of the entries that slots refer to.
    index_by_value: BTreeMap<(NodeId, Era, Term), u16>,
    /// The indices of the other entries.
    free_indices: Vec<u16>,
}

/// A route without its slot.
#[derive(Clone, Copy, Debug)]
struct Entry {
    leader: NodeId,
    era: Era,
    term: Term,
    slot_count: u16,
}

impl Default for RouteTable {
    /// A table in which no leader is known.
    fn default() -> Self {
        let (leader, era, term) = (NodeId::NONE, Era(0), Term(0));
        Self {
            index_by_slot: vec![0; Slot::COUNT.into()].into(),
            entries: vec![Entry { leader, era, term, slot_count: Slot::COUNT }],
            index_by_value: [((leader, era, term), 0)].into(),
            free_indices: Vec::new(),
        }
    }
}

impl RouteTable {
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> Route {
        let Entry { leader, era, term, .. } =
            self.entries[usize::from(self.index_by_slot[slot.index()])];
        Route { slot, era, term, leader }
    }

    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        piccolo_store::prefetch(&self.index_by_slot[slot.index()]);
    }

    pub(super) fn set(&mut self, Route { slot, era, term, leader }: Route) {
        let index = &mut self.index_by_slot[slot.index()];
        let old = &mut self.entries[usize::from(*index)];
        old.slot_count -= 1;
        if old.slot_count == 0 {
            self.index_by_value.remove(&(old.leader, old.era, old.term));
            self.free_indices.push(*index);
        }
        *index = *self.index_by_value.entry((leader, era, term)).or_insert_with(|| {
            let entry = Entry { leader, era, term, slot_count: 0 };
            if let Some(free) = self.free_indices.pop() {
                self.entries[usize::from(free)] = entry;
                free
            } else {
                self.entries.push(entry);
                self.entries.len() as u16 - 1
            }
        });
        self.entries[usize::from(*index)].slot_count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_shared_and_reused() {
        let mut table = RouteTable::default();
        for (term, leaders) in (1..).zip([3, Slot::COUNT, Slot::COUNT, 1]) {
            let route = |slot: Slot| {
                let leader = NodeId(1 + u128::from(slot.number() % leaders));
                Route { slot, era: Era::FIRST, term: Term(term), leader }
            };
            Slot::all().for_each(|slot| table.set(route(slot)));
            assert!(Slot::all().all(|slot| table.get(slot) == route(slot)), "term {term}");
            assert_eq!(table.index_by_value.len(), usize::from(leaders));
            assert!(table.entries.len() <= usize::from(Slot::COUNT));
        }
    }
}
