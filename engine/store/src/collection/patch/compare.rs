//! Finds the differences between two short byte strings, in linear time.
//!
//! Each function passes ascending ranges of `old` to `visit`, with the bytes that replace them. It
//! stops and returns `None` if `visit` does.

use std::ops::Range;

/// Fewer equal bytes between two overwrites cost no more than another step.
const GAP_BYTES_MIN: usize = 3;

/// The bytes that must be equal to end a splice.
type Window = [u8; 4];

/// An element has about a thousand windows, but most splices end after a few.
const TABLE_BITS: u32 = 9;

/// For strings whose bytes keep their offsets. `old` counts as padded with zeros.
pub(super) fn visit_overwrites(
    old: &[u8],
    new: &[u8],
    mut visit: impl FnMut(Range<usize>, &[u8]) -> Option<()>,
) -> Option<()> {
    // The last byte of a longer string is written even if it is zero.
    let differs = |at: &usize| match old.get(*at) {
        Some(byte) => *byte != new[*at],
        None => new[*at] != 0 || at + 1 == new.len(),
    };
    let mut end = 0;
    loop {
        end += common_prefix(old.get(end..).unwrap_or_default(), &new[end..]);
        let Some(start) = (end..new.len()).find(differs) else { break };
        end = start + 1;
        while let Some(next) = (end..new.len().min(end + GAP_BYTES_MIN)).find(differs) {
            end = next + 1;
        }
        visit(start..end, &new[start..end])?;
    }
    if old.len() > new.len() { visit(new.len()..old.len(), &[]) } else { Some(()) }
}

/// For strings of less than 64 KiB in which bytes may also be inserted and removed.
///
/// After a difference, both strings are read on until one has a window that the other has had. The
/// nearest match is not always the best, but a shortest edit script would take quadratic time.
pub(super) fn visit_splices(
    old: &[u8],
    new: &[u8],
    mut visit: impl FnMut(Range<usize>, &[u8]) -> Option<()>,
) -> Option<()> {
    let prefix = common_prefix(old, new);
    let (old, new) = without_common_suffix(old, new, prefix);
    let (mut in_old, mut in_new) = (Windows::of(old), Windows::of(new));
    let (mut old_start, mut new_start) = (prefix, prefix);
    while (old_start, new_start) != (old.len(), new.len()) {
        (in_old.start, in_new.start) = (old_start, new_start);
        let (mut old_end, mut new_end) =
            nearest_match(&mut in_old, &mut in_new).unwrap_or((old.len(), new.len()));
        // The tables may have missed the first windows of the match.
        while old_end > old_start && new_end > new_start && old[old_end - 1] == new[new_end - 1] {
            (old_end, new_end) = (old_end - 1, new_end - 1);
        }
        visit(old_start..old_end, &new[new_start..new_end])?;
        let kept = common_prefix(&old[old_end..], &new[new_end..]);
        (old_start, new_start) = (old_end + kept, new_end + kept);
    }
    Some(())
}

/// A hash table of the windows of a string from `start` on. Of those with one hash, it keeps the
/// first.
struct Windows<'a> {
    bytes: &'a [u8],
    start: usize,
    /// Each is an offset plus one. Those up to `start` count as empty, so nothing is ever cleared.
    buckets: [u16; 1 << TABLE_BITS],
}

impl<'a> Windows<'a> {
    #[inline]
    fn of(bytes: &'a [u8]) -> Self {
        Self { bytes, start: 0, buckets: [0; 1 << TABLE_BITS] }
    }

    fn at(&self, offset: usize) -> Option<Window> {
        self.bytes.get(offset..)?.first_chunk().copied()
    }

    /// Adds and returns the window at `offset`, if there is one.
    fn add(&mut self, offset: usize) -> Option<Window> {
        let window = self.at(offset)?;
        let bucket = &mut self.buckets[bucket_of(window)];
        if usize::from(*bucket) <= self.start {
            *bucket = offset as u16 + 1;
        }
        Some(window)
    }

    fn find(&self, window: Window) -> Option<usize> {
        let offset = usize::from(self.buckets[bucket_of(window)]).checked_sub(1)?;
        (offset >= self.start && self.at(offset) == Some(window)).then_some(offset)
    }
}

/// The offsets of a window that both strings have, as near to their starts as possible.
fn nearest_match(old: &mut Windows<'_>, new: &mut Windows<'_>) -> Option<(usize, usize)> {
    let (mut old_at, mut new_at) = (old.start, new.start);
    old.at(old_at).and(new.at(new_at))?;
    loop {
        let (old_window, new_window) = (old.add(old_at), new.add(new_at));
        if old_window == new_window {
            return old_window.map(|_| (old_at, new_at));
        }
        if let Some(found) = new_window.and_then(|it| old.find(it)) {
            return Some((found, new_at));
        }
        if let Some(found) = old_window.and_then(|it| new.find(it)) {
            return Some((old_at, found));
        }
        (old_at, new_at) = (old_at + 1, new_at + 1);
    }
}

fn bucket_of(window: Window) -> usize {
    (u32::from_le_bytes(window).wrapping_mul(0x9e37_79b1) >> (u32::BITS - TABLE_BITS)) as usize
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let chunks = one.as_chunks::<16>().0.iter().zip(other.as_chunks::<16>().0);
    let whole = 16 * chunks.take_while(|(a, b)| a == b).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(a, b)| a == b).count()
}

/// Both strings keep at least `prefix` bytes.
fn without_common_suffix<'a>(
    one: &'a [u8],
    other: &'a [u8],
    prefix: usize,
) -> (&'a [u8], &'a [u8]) {
    let (a, b) = (&one[prefix..], &other[prefix..]);
    let chunks = a.as_rchunks::<16>().1.iter().rev().zip(b.as_rchunks::<16>().1.iter().rev());
    let whole = 16 * chunks.take_while(|(a, b)| a == b).count();
    let bytes = a[..a.len() - whole].iter().rev().zip(b[..b.len() - whole].iter().rev());
    let suffix = whole + bytes.take_while(|(a, b)| a == b).count();
    (&one[..one.len() - suffix], &other[..other.len() - suffix])
}
