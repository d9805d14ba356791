//! Merges consecutive appends to one slot into one message.

use crate::slot_message::{Body, Change, ChangeKind, SlotMessage};

/// The limits of a merged append, which keep it far below the size of a frame. The receiver
/// prefetches the entries of a whole message, so they should fit its CPU cache.
pub(super) const MERGED_CHANGES_MAX: usize = 64;
const MERGED_CHANGE_BYTES_MAX: usize = 1 << 10;

/// Moves the change of `next` to the end of `first`, if both are appends of short data changes and
/// `next` continues where `first` ends. Returns whether it did.
pub(super) fn merge_append(first: &mut SlotMessage, next: &mut SlotMessage) -> bool {
    let (
        Body::Append { committed, changes, .. },
        Body::Append { prev, committed: next_committed, changes: next_changes },
    ) = (&mut first.body, &mut next.body)
    else {
        return false;
    };
    let is_mergeable = (first.slot, first.era, first.term) == (next.slot, next.era, next.term)
        && changes.len() < MERGED_CHANGES_MAX
        && changes.last().is_some_and(|last| last.version == *prev && is_short_data(last))
        && matches!(&next_changes[..], [change] if is_short_data(change));
    if is_mergeable && let Some(change) = next_changes.pop() {
        changes.push(change);
        *committed = *next_committed;
    }
    is_mergeable
}

fn is_short_data(change: &Change) -> bool {
    matches!(&change.kind, ChangeKind::Data(records) if records.len() <= MERGED_CHANGE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::ids::{Era, Slot, Term, Version};

    fn append(seqs: Range<u64>, bytes: usize) -> SlotMessage {
        let version = |seq| Version { term: Term(1), seq };
        let change =
            |seq| Change { version: version(seq), kind: ChangeKind::Data(vec![1; bytes].into()) };
        let (prev, committed) = (version(seqs.start - 1), version(seqs.end - 2));
        let body = Body::Append { prev, committed, changes: seqs.map(change).collect() };
        SlotMessage { slot: Slot::default(), era: Era::FIRST, term: Term(1), body }
    }

    #[test]
    fn consecutive_changes_are_merged_up_to_the_limit() {
        let mut first = append(1..2, 9);
        let end = (2..1000).find(|seq| !merge_append(&mut first, &mut append(*seq..seq + 1, 9)));
        assert_eq!(end, Some(MERGED_CHANGES_MAX as u64 + 1));
        assert_eq!(first, append(1..end.unwrap(), 9));
    }

    /// An append names only its first predecessor, so its receiver would not notice a gap.
    #[test]
    fn a_gap_a_probe_a_long_change_and_another_slot_or_term_are_not_merged() {
        for next in [
            append(3..4, 9),
            append(2..2, 9),
            append(2..3, MERGED_CHANGE_BYTES_MAX + 1),
            SlotMessage { slot: Slot::of_hash(1), ..append(2..3, 9) },
            SlotMessage { term: Term(2), ..append(2..3, 9) },
        ] {
            let (mut first, mut copy) = (append(1..2, 9), next.clone());
            assert!(!merge_append(&mut first, &mut copy));
            assert_eq!((first, copy), (append(1..2, 9), next));
        }
    }
}
