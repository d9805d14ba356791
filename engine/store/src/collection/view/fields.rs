//! Reads the expiry times of a hash's fields.

use piccolo_schema::time::UnixMillis;

use super::Collection;
use crate::collection::element::{Element, PackedElements};
use crate::collection::expiring::ExpiringFields;
use crate::collection::small::decode_expiry;

impl<'a> Collection<'a> {
    /// Whether it is a hash in which a field has an expiry time.
    #[inline]
    pub fn has_expiring_fields(self) -> bool {
        !self.packed_expiries.is_empty() || self.expiring().is_some()
    }

    /// The value of a hash field, and its expiry time if it has one.
    #[inline]
    pub fn get_with_expiry(self, name: &[u8]) -> Option<(&'a [u8], Option<UnixMillis>)> {
        let Some(large) = self.large else {
            let mut elements = PackedElements(self.packed).enumerate();
            let (index, element) = elements.find(|(_, element)| element.has_name(name))?;
            return Some((element.value, self.packed_expiry(index)));
        };
        match self.expiring().and_then(|fields| fields.get(name)) {
            Some((element, at)) => (at > self.now).then_some((element.value, Some(at))),
            None => Some((
                large.uncompressed_elements().find_existing(Element::without_value(name)).1?.value,
                None,
            )),
        }
    }

    /// All elements, each with its expiry time if it has one.
    pub fn iter_with_expiry(
        self,
    ) -> impl Iterator<Item = (Element<'a>, Option<UnixMillis>)> + Clone {
        self.iter().enumerate().map(move |(index, element)| match self.expiring() {
            Some(fields) => (element, fields.get(element.name).map(|(_, at)| at)),
            None => (element, self.packed_expiry(index)),
        })
    }

    /// Hides the fields of a large hash that have expired by `now`. Those of a small hash need no
    /// hiding, because a lookup of its key deletes them all.
    #[inline]
    pub(crate) fn live_at(self, now: UnixMillis) -> Self {
        match self.expiring() {
            Some(fields) => {
                let now = self.expired_through(now);
                Self { len: self.len - fields.expired_count(now), now, ..self }
            }
            None => self,
        }
    }

    /// The earliest expiry time of a stored field.
    #[inline]
    pub(crate) fn first_field_expiry(self) -> Option<UnixMillis> {
        match self.expiring() {
            Some(fields) => fields.first_expiry(),
            None => self.packed_expiries.iter().copied().filter_map(decode_expiry).min(),
        }
    }

    /// The number of fields that have expired by `now`, and are not deleted yet.
    pub(crate) fn overdue_field_count(self, now: UnixMillis) -> usize {
        let now = self.expired_through(now);
        let packed = self.packed_expiries.iter().copied().filter_map(decode_expiry);
        let large = self.expiring().map_or(0, |fields| fields.expired_count(now));
        packed.filter(|at| *at <= now).count() + large
    }

    /// The names of the stored fields that have expired by `now`.
    pub(crate) fn expired_names(self, now: UnixMillis) -> impl Iterator<Item = &'a [u8]> {
        let now = self.expired_through(now);
        let packed = PackedElements(self.packed).zip(self.packed_expiries);
        let packed = packed
            .filter_map(move |(element, at)| (decode_expiry(*at)? <= now).then_some(element.name));
        let large = self.expiring().map(|it| it.names_by_time().take(it.expired_count(now)));
        packed.chain(large.into_iter().flatten())
    }

    /// The number of stored fields that have expired by any clock.
    pub(crate) fn field_count_below_watermark(self) -> usize {
        self.watermark().map_or(0, |at| self.overdue_field_count(at))
    }

    #[inline]
    pub(in crate::collection) fn watermark(self) -> Option<UnixMillis> {
        self.expiring()?.watermark
    }

    /// The time up to which fields have expired, if the clock shows `now`.
    #[inline]
    pub(in crate::collection) fn expired_through(self, now: UnixMillis) -> UnixMillis {
        self.watermark().map_or(now, |at| at.max(now))
    }

    #[inline]
    pub(in crate::collection) fn expiring(self) -> Option<&'a ExpiringFields> {
        self.large?.expiring.as_deref()
    }

    #[inline]
    pub(super) fn packed_expiry(self, index: usize) -> Option<UnixMillis> {
        decode_expiry(*self.packed_expiries.get(index)?)
    }
}
