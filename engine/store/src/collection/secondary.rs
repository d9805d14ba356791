//! A second order of the elements of a sequence: a sorted set by score, or fields by expiry time.
//!
//! The *primary* sequence has all elements, by the hash of their names. The index orders them by
//! their *key*, the first eight bytes of the value, and then by name. It copies a short name. For a
//! long name it has a *reference*: an element without a name, whose value is the key and the name's
//! hash. If several long names have the same key and hash, they are all copied.
//!
//! The reverse, references in the primary sequence, would spare range reads a lookup per element.
//! But a scan could then find a name only by reading all elements with its key.

use super::element::{Element, leading_u64};
use super::page::Order;
use super::sequence::{Location, Sequence, prefetch_searches};

/// Up to this length, which includes UUIDs, two copies take about as much memory as a whole
/// member does in Valkey.
const COPIED_NAME_BYTES_MAX: usize = 36;

const KEY_BYTES: usize = size_of::<u64>();

/// The value of a reference. That of a copy has at most [`KEY_BYTES`].
type Reference = [u8; 2 * KEY_BYTES];

/// Has a copy or a reference for each element of a primary sequence.
#[derive(Clone, Debug)]
pub(super) struct SecondaryIndex {
    pub(super) sequence: Sequence,
    /// How much longer copies would be than its references.
    pub(super) saved_bytes: usize,
}

impl SecondaryIndex {
    pub(super) fn new(order: Order) -> Self {
        Self { sequence: Sequence::new(order), saved_bytes: 0 }
    }

    /// Without references, the sequence can be searched and read like any other.
    #[inline]
    pub(super) fn has_references(&self) -> bool {
        self.saved_bytes > 0
    }

    /// Removes `old`, which must still be in `primary`, and inserts `new`, whose value is its key.
    #[inline]
    pub(super) fn replace(
        &mut self,
        primary: &Sequence,
        old: Option<Element<'_>>,
        new: Option<Element<'_>>,
    ) {
        if !self.has_references() && !new.is_some_and(has_long_name) {
            return self.sequence.remove_and_insert(old, new);
        }
        if let Some(old) = old {
            self.remove(primary, old);
        }
        if let Some(new) = new {
            self.insert(primary, new);
        }
    }

    /// Removes `count` elements from `index` on, which must exist, and also from `primary`. It does
    /// not search the index, which takes many lookups among long names with equal keys.
    #[inline(never)]
    pub(super) fn remove_range(&mut self, primary: &mut Sequence, index: usize, count: usize) {
        let start = self.sequence.location_of_index(index);
        for stored in self.sequence.elements_from(start).take(count) {
            let element = resolve(primary, stored);
            self.saved_bytes -= referenced_hash(stored).map_or(0, |_| saving_of(element));
            let (location, _) = primary.find_existing(element);
            primary.remove_within_page(location, 1);
        }
        self.sequence.remove_range(index, count);
    }

    /// The number of elements before an element of `primary`.
    #[inline]
    pub(super) fn rank(&self, primary: &Sequence, element: Element<'_>) -> usize {
        let (location, _) = if self.has_references() {
            self.find_existing(primary, element)
        } else {
            self.sequence.find_existing(element)
        };
        self.sequence.index_of_location(location)
    }

    /// As [`Sequence::partition_point`], for a predicate that reads names.
    #[inline(never)]
    pub(super) fn partition_point(
        &self,
        primary: &Sequence,
        is_before: impl Fn(Element<'_>) -> bool,
    ) -> Location {
        let is_before = |stored: Element<'_>| is_before(resolve(primary, stored));
        self.sequence.bisect_page(self.sequence.page_of_partition_point(is_before), is_before)
    }

    /// As [`Sequence::element_and_next_location`], with a reference resolved. A read that goes on
    /// to another page is likely to need all of its names.
    pub(super) fn element_and_next_location<'a>(
        &'a self,
        primary: &'a Sequence,
        at: Location,
    ) -> Option<(Element<'a>, Location)> {
        let (stored, next) = self.sequence.element_and_next_location(at)?;
        if !next.is_in_page_of(at) {
            prefetch_names(primary, self.sequence.elements_from(next).packed);
        }
        Some((resolve(primary, stored), next))
    }

    #[inline(never)]
    fn remove(&mut self, primary: &Sequence, element: Element<'_>) {
        let (location, stored) = self.find_existing(primary, element);
        self.saved_bytes -= stored.and_then(referenced_hash).map_or(0, |_| saving_of(element));
        self.sequence.remove_within_page(location, 1);
    }

    #[inline(never)]
    fn insert(&mut self, primary: &Sequence, element: Element<'_>) {
        let Some(reference) = reference_to(primary, element) else {
            return self.insert_as(primary, element, element);
        };
        let reference = Element { name: b"", value: &reference };
        if let Some(other) = find_referenced(primary, reference, |it| it.name != element.name) {
            self.remove(primary, other);
            let key = other.value.get(..KEY_BYTES).unwrap_or(other.value);
            self.insert_as(primary, other, Element { value: key, ..other });
            self.insert_as(primary, element, element);
        } else {
            self.insert_as(primary, element, reference);
            self.saved_bytes += saving_of(element);
        }
    }

    /// Inserts `stored` where `element` belongs.
    fn insert_as(&mut self, primary: &Sequence, element: Element<'_>, stored: Element<'_>) {
        let order = &self.sequence.order;
        let sort_key = order.sort_key(element);
        let location = self.sequence.bisect_page(self.page_of(primary, element), |other| {
            let by_name = || resolve(primary, other).name.cmp(element.name);
            order.sort_key(other).cmp(&sort_key).then_with(by_name).is_lt()
        });
        self.sequence.insert_or_replace(location, false, stored);
    }

    /// The copy of an element of `primary`, or the reference to it.
    fn find_existing(
        &self,
        primary: &Sequence,
        element: Element<'_>,
    ) -> (Location, Option<Element<'_>>) {
        let reference = reference_to(primary, element);
        self.sequence.find_in_page(self.page_of(primary, element), |stored| {
            match Reference::try_from(stored.value) {
                Ok(stored) => Some(stored) == reference,
                Err(_) => stored.has_name(element.name),
            }
        })
    }

    fn page_of(&self, primary: &Sequence, element: Element<'_>) -> Option<(usize, usize)> {
        self.sequence.page_of_sort_key(self.sequence.order.sort_key(element), |page| {
            resolve(primary, page.first()).name <= element.name
        })
    }
}

/// The element of `primary` if `stored` is a reference, and otherwise `stored`.
#[inline]
pub(super) fn resolve<'a>(primary: &'a Sequence, stored: Element<'a>) -> Element<'a> {
    if referenced_hash(stored).is_none() {
        return stored;
    }
    find_referenced(primary, stored, |_| true).expect("a reference is removed before its element")
}

/// Replaces each reference by its element.
pub(super) fn resolve_all<'a>(primary: &'a Sequence, stored: &mut [Element<'a>]) {
    prefetch_names(primary, stored.iter().copied());
    for element in stored {
        *element = resolve(primary, *element);
    }
}

/// Prefetches what the references among these elements refer to.
#[inline(never)]
fn prefetch_names<'a>(primary: &Sequence, stored: impl Iterator<Item = Element<'a>>) {
    let searches =
        stored.filter_map(referenced_hash).map(|hash| (primary.likely_pages(hash), hash));
    prefetch_searches(&searches.collect());
}

fn has_long_name(element: Element<'_>) -> bool {
    element.name.len() > COPIED_NAME_BYTES_MAX
}

/// How much shorter the reference to an element with a long name is than its copy. Never 0.
fn saving_of(element: Element<'_>) -> usize {
    element.name.len() + KEY_BYTES - size_of::<Reference>()
}

/// `None` for a short name.
fn reference_to(primary: &Sequence, element: Element<'_>) -> Option<Reference> {
    has_long_name(element).then(|| {
        let (key, hash) = (leading_u64(element.value), primary.order.sort_key(element));
        (u128::from(key) << u64::BITS | u128::from(hash)).to_be_bytes()
    })
}

/// `None` for a copy.
#[inline]
fn referenced_hash(stored: Element<'_>) -> Option<u64> {
    Reference::try_from(stored.value).ok().map(|it| u128::from_be_bytes(it) as u64)
}

#[inline(never)]
fn find_referenced<'a>(
    primary: &'a Sequence,
    reference: Element<'_>,
    is_wanted: impl Fn(Element<'_>) -> bool,
) -> Option<Element<'a>> {
    let key = leading_u64(reference.value);
    primary.find_by_sort_key(referenced_hash(reference)?, |it| {
        leading_u64(it.value) == key && has_long_name(it) && is_wanted(it)
    })
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_schema::time::UnixMillis;

    use super::*;
    use crate::KeyHasher;
    use crate::collection::testing::steps_of;
    use crate::collection::{Editor, Kind, OwnedCollection};

    const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

    impl SecondaryIndex {
        /// Asserts that it has each element of `primary` once, in order.
        pub(crate) fn check(&self, primary: &Sequence) {
            self.sequence.check();
            let stored = self.sequence.elements_from(Location::default());
            let references = stored.clone().filter(|it| referenced_hash(*it).is_some());
            let saved_bytes: usize = references.map(|it| saving_of(resolve(primary, it))).sum();
            assert_eq!(saved_bytes, self.saved_bytes);
            let position = |it: Element<'_>| (self.sequence.order.sort_key(it), it.name.to_vec());
            let mut all: Vec<_> =
                primary.elements_from(Location::default()).map(position).collect();
            all.sort();
            assert!(stored.map(|it| position(resolve(primary, it))).eq(all));
        }
    }

    /// The names differ only at their ends.
    fn name(number: usize, bytes: usize) -> Vec<u8> {
        format!("{number:0bytes$}").into()
    }

    /// All elements have the same key.
    fn filled(kind: Kind, count: usize, name_bytes: usize) -> OwnedCollection {
        let mut owned = OwnedCollection::new(kind);
        let mut editor = Editor::new(&mut owned, &HASHER, None);
        for name in (0..count).map(|number| name(number * 7919 % count, name_bytes)) {
            match kind {
                Kind::Hash => _ = editor.set_with_expiry(&name, b"", Some(UnixMillis(9))),
                _ => _ = editor.set_score(&name, 1.0),
            }
        }
        owned
    }

    #[test]
    fn a_long_name_is_stored_once() {
        for kind in [Kind::SortedSet, Kind::Hash] {
            for name_bytes in [200, 809, 10_000] {
                let each = filled(kind, 200, name_bytes).read().bytes() / 200;
                assert!(each < name_bytes + 120, "{kind:?}: {each} bytes for {name_bytes}");
            }
        }
    }

    #[test]
    fn equal_scores_and_prefixes_cost_a_logarithmic_number_of_lookups() {
        let [few, many] = [100, 10_000].map(|count| {
            let (mut owned, name) = (filled(Kind::SortedSet, count, 100), name(count / 3, 100));
            let mut editor = Editor::new(&mut owned, &HASHER, None);
            let ((), steps) = steps_of(|| {
                assert!(editor.remove(&name) && editor.set_score(&name, 1.0).is_none());
                assert_eq!(editor.read().rank(&name), Some(count / 3));
                assert_eq!(editor.read().partition_point(|it| it.name < &name[..]), count / 3);
            });
            steps
        });
        assert!(many <= 2 * few, "{few} and {many} steps");
    }

    #[test]
    fn long_fields_expire_in_order_even_if_their_hashes_collide() {
        for hasher in [u64::MAX, 7 << 61, 0].map(|mask| HASHER.with_hash_mask(mask)) {
            let mut owned = OwnedCollection::new(Kind::Hash);
            let mut editor = Editor::new(&mut owned, &hasher, None);
            let time = |number: usize| Some(UnixMillis(1 + number as u64 / 10));
            for number in 0..100 {
                editor.set_with_expiry(&name(number, 90), b"8 bytes.", time(99 - number));
            }
            (0..100).for_each(|number| editor.set_expiry(&name(number, 90), time(number)));
            let mut editor = editor.with_time(UnixMillis(5));
            for _ in 0..3 {
                let fields = editor.read().expiring().unwrap();
                fields.by_time.check(&fields.by_name);
                assert!(editor.read().iter().all(|it| it.value == b"8 bytes."));
                let mut live: Vec<_> = editor.read().iter().map(|it| it.name).collect();
                live.sort_unstable();
                assert!(live.into_iter().eq((50..100).map(|number| name(number, 90))));
                editor.remove_expired(25);
            }
            assert_eq!(owned.read().len(), 50);
        }
    }
}
