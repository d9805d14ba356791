//! The slots of one master of a source.

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

/// A set of slots.
#[derive(Clone)]
pub(crate) struct Slots(Vec<bool>);

impl Slots {
    /// Parses the ranges of a line of `CLUSTER NODES`. Without a cluster, a server has all slots.
    pub(crate) fn parse(ranges: Option<&str>) -> Self {
        let mut is_owned = vec![ranges.is_none(); Slot::COUNT.into()];
        for range in ranges.unwrap_or_default().split(' ') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            if let (Ok(first), Ok(last)) = (first.parse::<usize>(), last.parse()) {
                is_owned.get_mut(first..=last).unwrap_or_default().fill(true);
            }
        }
        Self(is_owned)
    }

    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.0[slot_of(key).index()]
    }

    pub(crate) fn is_all(&self) -> bool {
        !self.0.contains(&false)
    }
}
