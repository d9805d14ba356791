//! Frees the pages of large collections in steps: a million elements take milliseconds.
//!
//! Any write can drop a collection, so its blocks wait in a list of the dropping thread. That list
//! holds only garbage, and so affects no result.

use std::cell::RefCell;

use super::block::Block;

/// The blocks that one step frees: about 50 us. A sequence with no more is freed at once.
const STEP_BLOCKS: usize = 4;

/// While this many blocks wait, which have at most about 400 MB, further ones are freed at once.
const BACKLOG_BLOCKS_MAX: usize = if cfg!(test) { 256 } else { 1024 };

thread_local! {
    /// `None` in a thread that does not call [`free_dropped_pages`].
    static DROPPED_BLOCKS: RefCell<Option<Vec<Block>>> = const { RefCell::new(None) };
}

/// Frees some pages of the collections that this thread has dropped, and returns whether more
/// remain. Until its first call, a thread frees collections at once.
#[inline]
pub fn free_dropped_pages() -> bool {
    DROPPED_BLOCKS.with_borrow_mut(|dropped| {
        let dropped = dropped.get_or_insert_default();
        dropped.truncate(dropped.len().saturating_sub(STEP_BLOCKS));
        !dropped.is_empty()
    })
}

/// Takes the blocks of a dropped sequence, if they are to be freed later.
pub(super) fn defer(blocks: &mut Vec<Block>) {
    if blocks.len() > STEP_BLOCKS {
        // Fails only while the thread exits.
        _ = DROPPED_BLOCKS.try_with(|dropped| match &mut *dropped.borrow_mut() {
            Some(dropped) if dropped.len() < BACKLOG_BLOCKS_MAX => dropped.append(blocks),
            _ => {}
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyHasher;
    use crate::collection::{Editor, Kind, OwnedCollection};

    /// Drops `count` lists of about 3 MB, and returns how many steps then leave pages unfreed.
    fn steps_after_dropping(count: usize) -> usize {
        let hasher = KeyHasher::new(piccolo_schema::ids::ClusterId(1));
        for _ in 0..count {
            let mut list = OwnedCollection::new(Kind::List);
            let mut editor = Editor::new(&mut list, &hasher, None);
            (0..3000).for_each(|at| editor.insert(at, &[b'v'; 1000]));
        }
        std::iter::repeat_with(free_dropped_pages).take_while(|has_more| *has_more).count()
    }

    #[test]
    fn large_collections_are_freed_in_steps_with_a_bounded_backlog() {
        assert_eq!(steps_after_dropping(1), 0, "the thread had taken no step");
        let steps = steps_after_dropping(1);
        assert!(steps > 1, "{steps}");
        assert!(steps_after_dropping(40) <= BACKLOG_BLOCKS_MAX / STEP_BLOCKS + steps);
    }
}
