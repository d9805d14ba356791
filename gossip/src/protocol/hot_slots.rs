//! The part of a node's report by which nodes spread the leaders of hot slots.

use capnp::primitive_list;
use piccolo_schema::gossip_capnp::report;
use piccolo_schema::ids::Slot;

/// A node's load as leader, and the hot slots that it takes and gives away.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HotSlotReport {
    /// The accesses of keys per second in the slots that it leads.
    pub accesses_per_second: u32,
    /// The slots that it should lead, each with the generation of the claim. The highest wins.
    pub claims: SlotList<{ Self::CLAIMS_MAX }>,
    /// The slots that another node should claim, each with a hash of that node's id.
    pub offers: SlotList<{ Self::OFFERS_MAX }>,
}

impl HotSlotReport {
    /// The most claims of a node. The report must fit in a heartbeat.
    pub const CLAIMS_MAX: usize = 16;
    /// The most offers of a node at one time.
    pub const OFFERS_MAX: usize = 4;

    pub(crate) fn write(&self, mut to: report::Builder<'_>) {
        to.set_led_accesses(self.accesses_per_second);
        self.claims.write(|count| to.reborrow().init_hot_slot_claims(count));
        self.offers.write(|count| to.init_hot_slot_offers(count));
    }

    pub(crate) fn read(from: report::Reader<'_>) -> Self {
        Self {
            accesses_per_second: from.get_led_accesses(),
            claims: SlotList::read(from.get_hot_slot_claims()),
            offers: SlotList::read(from.get_hot_slot_offers()),
        }
    }
}

/// Up to `N` slots, each with a number. Collecting keeps the first `N`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotList<const N: usize> {
    items: [(Slot, u16); N],
    count: u16,
}

impl<const N: usize> SlotList<N> {
    /// The slots and their numbers.
    pub fn items(&self) -> &[(Slot, u16)] {
        &self.items[..self.count.into()]
    }

    fn write<'a>(&self, init: impl FnOnce(u32) -> primitive_list::Builder<'a, u32>) {
        if self.count > 0 {
            let mut list = init(self.count.into());
            for (at, (slot, number)) in (0..).zip(self.items()) {
                list.set(at, u32::from(slot.number()) << 16 | u32::from(*number));
            }
        }
    }

    fn read(list: capnp::Result<primitive_list::Reader<'_, u32>>) -> Self {
        let items = list.into_iter().flatten().take(N);
        items.filter_map(|item| Some((Slot::new((item >> 16) as u16)?, item as u16))).collect()
    }
}

impl<const N: usize> Default for SlotList<N> {
    fn default() -> Self {
        Self { items: [(Slot::default(), 0); N], count: 0 }
    }
}

impl<const N: usize> FromIterator<(Slot, u16)> for SlotList<N> {
    fn from_iter<I: IntoIterator<Item = (Slot, u16)>>(items: I) -> Self {
        let mut list = Self::default();
        for (place, item) in list.items.iter_mut().zip(items) {
            *place = item;
            list.count += 1;
        }
        list
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The largest possible encoding.
    pub(crate) fn full_hot_slot_report() -> HotSlotReport {
        let items = || (1..).map(|at| (Slot::of_hash(Slot::COUNT - at), u16::MAX - at));
        HotSlotReport {
            accesses_per_second: u32::MAX,
            claims: items().collect(),
            offers: items().collect(),
        }
    }
}
