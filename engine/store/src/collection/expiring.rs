//! The fields of a large hash that have an expiry time.
//!
//! They are kept apart from the other fields, and indexed by time. So the live fields can be
//! counted, sampled and listed without visiting the expired ones, however many await deletion.

use piccolo_schema::time::UnixMillis;
use smallvec::SmallVec;

use super::element::{Element, leading_u64};
use super::page::Order;
use super::secondary::{SecondaryIndex, resolve};
use super::sequence::{Location, Sequence};

/// The bits of a name's hash in a *time key*, below the time. They break ties without a read of the
/// name, and make fields that expire together neighbors in both sequences.
const TIME_KEY_HASH_BITS: u32 = 20;
/// Marks the time key of a time after the year 2248, which leaves no room for hash bits.
const FAR_TIME_FLAG: u64 = 1 << 63;
const TIME_KEY_BYTES: usize = size_of::<u64>();

/// Each field is in both sequences.
#[derive(Clone, Debug)]
pub(super) struct ExpiringFields {
    /// In the order of the names' hashes. A value is the time key, then the field's value.
    pub(super) by_name: Sequence,
    /// In the order of the values, which are time keys.
    pub(super) by_time: SecondaryIndex,
    /// The fields with a time up to this one have expired, whatever the clock says. It is
    /// replicated, so that a leader with a slower clock does not show them again.
    pub(super) watermark: Option<UnixMillis>,
}

impl ExpiringFields {
    pub(super) fn new(name_order: Order) -> Self {
        Self {
            by_name: Sequence::new(name_order),
            by_time: SecondaryIndex::new(Order::Value),
            watermark: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// The bytes requested from the allocator.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.by_name.stored_bytes() + self.by_time.sequence.stored_bytes()
    }

    /// The earliest time of a field; or a time in the past of every clock, if the watermark has
    /// reached that field.
    pub(super) fn first_expiry(&self) -> Option<UnixMillis> {
        let first = time_of(self.by_time.sequence.first_sort_key()?);
        Some(if Some(first) <= self.watermark { UnixMillis(1) } else { first })
    }

    pub(super) fn expired_count(&self, now: UnixMillis) -> usize {
        if self.first_expiry().is_none_or(|at| at > now) {
            return 0;
        }
        let by_time = &self.by_time.sequence;
        by_time.index_of_location(by_time.partition_point(|it| decode(it).1 <= now))
    }

    /// The names, the earliest expiry first.
    pub(super) fn names_by_time(&self) -> impl Iterator<Item = &[u8]> {
        let stored = self.by_time.sequence.elements_from(Location::default());
        stored.map(|it| resolve(&self.by_name, it).name)
    }

    /// A field and its expiry time, expired or not.
    pub(super) fn get(&self, name: &[u8]) -> Option<(Element<'_>, UnixMillis)> {
        self.by_name.find_existing(Element::without_value(name)).1.map(decode)
    }

    /// A cursor at `index` among the fields that are live at `now`.
    #[cold]
    pub(super) fn cursor_at(&self, index: usize, now: UnixMillis) -> LiveCursor<'_> {
        let expired = self.expired_count(now);
        let sequence = if expired == 0 { &self.by_name } else { &self.by_time.sequence };
        let location = sequence.location_of_index(index.saturating_add(expired));
        LiveCursor { fields: self, is_by_time: expired > 0, location }
    }

    /// Inserts or replaces a field.
    pub(super) fn set(&mut self, Element { name, value }: Element<'_>, at: UnixMillis) {
        let time_key = self.time_key(name, at);
        let (location, old) = self.by_name.find(Element::without_value(name));
        reindex(&mut self.by_time, &self.by_name, old, Some(Element { name, value: &time_key }));
        let mut stored = SmallVec::<[u8; 256]>::with_capacity(TIME_KEY_BYTES + value.len());
        stored.extend_from_slice(&time_key);
        stored.extend_from_slice(value);
        self.by_name.insert_or_replace(location, old.is_some(), Element { name, value: &stored });
    }

    /// Changes the time of a field, without copying its value. Returns whether it exists.
    pub(super) fn set_time(&mut self, name: &[u8], at: UnixMillis) -> bool {
        let (location, old @ Some(_)) = self.by_name.find_existing(Element::without_value(name))
        else {
            return false;
        };
        let time_key = self.time_key(name, at);
        reindex(&mut self.by_time, &self.by_name, old, Some(Element { name, value: &time_key }));
        self.by_name.value_mut(location)[..TIME_KEY_BYTES].copy_from_slice(&time_key);
        true
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        if let (location, old @ Some(_)) = self.by_name.find_existing(Element::without_value(name))
        {
            reindex(&mut self.by_time, &self.by_name, old, None);
            self.by_name.remove_within_page(location, 1);
        }
    }

    fn time_key(&self, name: &[u8], UnixMillis(at): UnixMillis) -> [u8; TIME_KEY_BYTES] {
        if at >= FAR_TIME_FLAG >> TIME_KEY_HASH_BITS {
            return (at | FAR_TIME_FLAG).to_be_bytes();
        }
        let hash = self.by_name.order.sort_key(Element::without_value(name));
        (at << TIME_KEY_HASH_BITS | hash >> (u64::BITS - TIME_KEY_HASH_BITS)).to_be_bytes()
    }
}

/// A position among the live fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct LiveCursor<'a> {
    fields: &'a ExpiringFields,
    /// Only the time order skips expired fields, at the cost of a lookup for each value.
    is_by_time: bool,
    location: Location,
}

impl<'a> LiveCursor<'a> {
    /// The field at the cursor, and the next cursor.
    #[inline]
    pub(super) fn advance(self) -> Option<(Element<'a>, Self)> {
        let Self { fields, is_by_time, location } = self;
        let (stored, location) = if is_by_time {
            fields.by_time.element_and_next_location(&fields.by_name, location)?
        } else {
            fields.by_name.element_and_next_location(location)?
        };
        let (element, _) = if is_by_time { fields.get(stored.name)? } else { decode(stored) };
        Some((element, Self { location, ..self }))
    }
}

/// Splits a stored element into the field and its expiry time.
pub(super) fn decode(Element { name, value }: Element<'_>) -> (Element<'_>, UnixMillis) {
    (Element { name, value: &value[TIME_KEY_BYTES..] }, time_of(leading_u64(value)))
}

fn time_of(time_key: u64) -> UnixMillis {
    UnixMillis(time_key.checked_sub(FAR_TIME_FLAG).unwrap_or(time_key >> TIME_KEY_HASH_BITS))
}

/// Replaces a field's element in the time index, unless its time stays.
fn reindex(
    by_time: &mut SecondaryIndex,
    by_name: &Sequence,
    old: Option<Element<'_>>,
    new: Option<Element<'_>>,
) {
    if old.map(|it| leading_u64(it.value)) != new.map(|it| leading_u64(it.value)) {
        by_time.replace(by_name, old, new);
    }
}
