//! Prefetches the collections that a batch of commands or changes is about to edit.

use smallvec::SmallVec;

use super::kind::CollectionType;
use super::owned::SmallOrLarge;
use super::spare::End;
use crate::SlotTable;
use crate::out_of_line::OutOfLine;
use crate::prefetch::{prefetch, prefetch_slice};

/// The collections whose pointers are followed together.
const GROUP_LEN: usize = 32;

type Group<T> = SmallVec<[T; GROUP_LEN]>;

/// Prefetches the collections under these key hashes, whose entries should be prefetched already:
/// the root of each, and the ends of a list.
///
/// Five pointers lead from an entry to an element. Each step is taken for all keys before the next,
/// so that the cache misses overlap.
pub fn prefetch_collections<'a>(keys: impl Iterator<Item = (&'a SlotTable, u64)>) {
    let (mut values, mut previous) = (Group::new(), None);
    for (table, hash) in keys.filter(|(_, hash)| previous.replace(*hash) != Some(*hash)) {
        let Some(handle) = table.likely_handle(hash) else { continue };
        let Some(value) = handle.out_of_line() else {
            prefetch_slice(handle.entry().value);
            continue;
        };
        prefetch(value);
        values.push(value);
        if values.len() == GROUP_LEN {
            prefetch_values(&values);
            values.clear();
        }
    }
    prefetch_values(&values);
}

fn prefetch_values(values: &[&OutOfLine]) {
    let mut lists = Group::new();
    for value in values {
        let OutOfLine::Collection([first_byte], Some(collection)) = value else { continue };
        let is_list = super::kind_from_first_byte(*first_byte) == Some(CollectionType::List);
        match collection {
            SmallOrLarge::Small(small) if is_list => {
                prefetch_slice(small.spare.around(&small.buffer, End::Front));
                prefetch_slice(small.spare.around(&small.buffer, End::Back));
            }
            SmallOrLarge::Small(small) => prefetch_slice(small.packed()),
            SmallOrLarge::Large(large) => {
                prefetch_slice(std::slice::from_ref(&**large));
                if is_list {
                    lists.push(&large.elements.blocks);
                }
            }
        }
    }
    let blocks = lists.iter().filter_map(|blocks| Some([blocks.first()?, blocks.last()?]));
    blocks.clone().flatten().for_each(prefetch);
    let pages = blocks.filter_map(|[first, last]| Some([first.pages.first()?, last.pages.last()?]));
    pages.clone().flatten().for_each(prefetch);
    for [first, last] in pages {
        first.prefetch_if_in_use(End::Front);
        last.prefetch_if_in_use(End::Back);
    }
}
