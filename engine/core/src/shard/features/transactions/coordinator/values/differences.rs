//! Finds the operations that turn the collection at a destination into its new value, if they are
//! few. Otherwise the new value is written whole.

use std::collections::BTreeMap;

use piccolo_store::collection::{CollectionType, Element, Kind, Operation, OwnedCollection};
use piccolo_store::keyspace::Difference;

use super::{PAGE_BYTES, Pages, Value, Values, pack_names};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::simulation::Threshold;

/// The commit applies a difference in one turn, so a hidden key is preferred to a longer one.
const OPERATIONS_BYTES_MAX: Threshold = Threshold { normal: 2 * PAGE_BYTES.normal, low: 48 };
/// Comparing two lists takes a copy of each, so a hidden key is preferred if they are larger.
const COMPARED_LISTS_BYTES_MAX: usize = 16 << 20;

/// At least one page of operations, unless they would be many.
type Found = Result<Option<Vec<Vec<u8>>>, AttemptError>;

impl Values<'_> {
    /// The difference between the destination and a `result` at the coordinator.
    pub(super) async fn compare_with_result(
        &mut self,
        old: &Value,
        result: &OwnedCollection,
    ) -> Found {
        let (kind, bytes) = (result.read().collection_type(), result.read().bytes());
        if !is_worth_comparing(old, kind, bytes) || !self.can_hold_copies(old, bytes) {
            return Ok(None);
        }
        let old = self.at_destination().load(Pages::of(old)).await?;
        let (mut difference, mut pages) = (Difference::default(), Vec::new());
        let mut bytes_left = OPERATIONS_BYTES_MAX.get();
        loop {
            let mut page = Vec::new();
            let has_more =
                difference.write_page((old.read(), result.read()), PAGE_BYTES.get(), &mut page);
            if !difference.is_short(result.read()) || page.len() > bytes_left {
                return Ok(None);
            }
            bytes_left -= page.len();
            if !page.is_empty() || !has_more {
                pages.push(page);
            }
            if !has_more {
                return Ok(Some(pages));
            }
            self.spend(PAGE_BYTES.get()).await?;
        }
    }

    /// The difference between the destination and a `source` in its slot.
    pub(super) async fn compare_with_source(&mut self, old: &Value, source: &Value) -> Found {
        let bytes = source.part.bytes;
        if !source.collection_type().is_some_and(|kind| is_worth_comparing(old, kind, bytes)) {
            return Ok(None);
        }
        if source.holds(Kind::Set) || source.holds(Kind::SortedSet) {
            return self.compare_members(old, source).await;
        }
        let is_too_large = old.part.bytes + bytes > COMPARED_LISTS_BYTES_MAX;
        if is_too_large || !self.can_hold_copies(old, bytes) {
            return Ok(None);
        }
        let copy = self.load(Pages::of(source)).await?;
        self.compare_with_result(old, &copy).await
    }

    /// Compares two sets or sorted sets without a copy of either. Additions precede removals, so
    /// that the destination is never empty.
    async fn compare_members(&mut self, old: &Value, source: &Value) -> Found {
        let mut bytes_left = OPERATIONS_BYTES_MAX.get().min(source.part.bytes / 2);
        let (mut pages, mut kept_count) = (Vec::new(), 0);
        let mut add = |page: Vec<u8>| {
            bytes_left = bytes_left.checked_sub(page.len())?;
            pages.extend((!page.is_empty() || pages.is_empty()).then_some(page));
            Some(())
        };
        // First, the members to add or change. The search ends once they cost too much.
        let mut new_pages = Pages::of(source);
        while let Some(new) = self.next_page(&mut new_pages).await? {
            let found = self.at_destination().probe(old, names_in(&new)).await?;
            let (found, mut page) = (by_name(&found), Vec::new());
            for element in new.elements() {
                let old_value = found.get(element.name);
                kept_count += usize::from(old_value.is_some());
                if old_value != Some(&element.value) {
                    Operation::Set(element).write(&mut page);
                }
            }
            if add(page).is_none() {
                return Ok(None);
            }
        }
        // Then those to remove, until each old member is known to be kept or removed.
        let (mut old_pages, mut removed_count) = (Pages::of(old), 0);
        while kept_count + removed_count < old.part.len
            && let Some(old) = self.at_destination().next_page(&mut old_pages).await?
        {
            let found = self.probe(source, names_in(&old)).await?;
            let (found, mut page) = (by_name(&found), Vec::new());
            for Element { name, .. } in
                old.elements().filter(|element| !found.contains_key(element.name))
            {
                Operation::Remove(name).write(&mut page);
                removed_count += 1;
            }
            if add(page).is_none() {
                return Ok(None);
            }
        }
        Ok(Some(pages))
    }

    /// The copies may be packed less tightly than the values.
    fn can_hold_copies(&self, old: &Value, new_bytes: usize) -> bool {
        self.can_hold(2 * (old.part.bytes + new_bytes))
    }
}

fn is_worth_comparing(old: &Value, kind: CollectionType, bytes: usize) -> bool {
    matches!(kind.layout(), Kind::List | Kind::Set | Kind::SortedSet)
        && old.collection_type() == Some(kind)
        && Difference::is_worthwhile(old.part.bytes, bytes)
}

fn names_in(page: &Value) -> Vec<u8> {
    pack_names(page.elements().map(|element| element.name))
}

fn by_name(page: &Value) -> BTreeMap<&[u8], &[u8]> {
    page.elements().map(|element| (element.name, element.value)).collect()
}
