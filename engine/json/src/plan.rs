//! Turns edits into splices of the text: drops the overridden ones, and adds or removes commas.

use std::ops::Range;

use crate::value::{Delimiter, Value};

#[derive(Debug)]
pub(crate) struct Edit {
    pub(crate) target: Target,
    /// In the batch's new text. It is empty only for a removal, or an empty suffix.
    pub(crate) new: Range<usize>,
    pub(crate) is_too_deep: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// A value, or the empty range before the closing quote of a string.
    Text { start: usize, end: usize },
    /// The children between two delimiters of one container. An insertion has none between them.
    Children { left: Delimiter, right: Delimiter },
}

impl Edit {
    pub(crate) fn is_removal(&self) -> bool {
        matches!(self.target, Target::Children { .. }) && self.new.is_empty()
    }

    /// At one offset, a container's replacement precedes insertions, which precede removals.
    pub(crate) fn sort_key(&self) -> (usize, bool, bool) {
        let is_inside = matches!(self.target, Target::Children { .. });
        (self.target.range().start, is_inside, self.is_removal())
    }

    /// Takes the place of the next edit in the order, if that starts in text that this one deletes.
    pub(crate) fn absorb(&mut self, next: &mut Self) -> bool {
        let (range, next_range) = (self.target.range(), next.target.range());
        if next_range.start >= range.end {
            return false;
        }
        match (&mut self.target, next.target) {
            // The range of an insertion into an empty container is its opening bracket.
            (Target::Children { .. }, _) if !self.new.is_empty() => return false,
            (Target::Children { right, .. }, Target::Children { right: further, .. })
                if next_range.end > range.end =>
            {
                *right = further;
            }
            (Target::Text { .. }, Target::Text { .. }) if next_range == range => {
                std::mem::swap(self, next);
            }
            _ => {}
        }
        true
    }

    pub(crate) fn shares_delimiter_with(&self, next: &Self) -> bool {
        matches!(
            (self.target, next.target),
            (Target::Children { right, .. }, Target::Children { left, .. })
                if left.offset() <= right.offset()
        )
    }
}

impl Target {
    pub(crate) fn at(delimiter: Delimiter) -> Self {
        Self::Children { left: delimiter, right: delimiter }
    }

    pub(crate) fn at_end_of(container: Value<'_>) -> Self {
        let right = Delimiter::Closing(container.offset() + container.text_bytes() - 1);
        if container.has_children() {
            Self::at(right)
        } else {
            Self::Children { left: Delimiter::Opening(container.offset()), right }
        }
    }

    fn range(self) -> Range<usize> {
        match self {
            Self::Text { start, end } => start..end,
            Self::Children { left, right } => left.offset()..right.offset(),
        }
    }
}

/// Writes the new text of edits that share delimiters. Returns the range that it replaces.
pub(crate) fn write_run(run: &[Edit], text: &[u8], out: &mut Vec<u8>) -> Range<usize> {
    let new = run.iter().map(|edit| &text[edit.new.clone()]).filter(|it| !it.is_empty());
    match (run[0].target, run[run.len() - 1].target) {
        (Target::Children { left, .. }, Target::Children { right, .. }) => {
            write_children(left, new, right, out)
        }
        (target, _) => {
            new.for_each(|text| out.extend_from_slice(text));
            target.range()
        }
    }
}

/// Writes children with the commas that they and their neighbors need. Returns the replaced range,
/// which includes `left` and `right` if they are commas.
fn write_children<'a>(
    left: Delimiter,
    children: impl Iterator<Item = &'a [u8]>,
    right: Delimiter,
    out: &mut Vec<u8>,
) -> Range<usize> {
    let has_previous = !matches!(left, Delimiter::Opening(_));
    let has_next = !matches!(right, Delimiter::Closing(_));
    let mut needs_comma = has_previous;
    for child in children {
        out.extend(needs_comma.then_some(b','));
        out.extend_from_slice(child);
        needs_comma = true;
    }
    out.extend((needs_comma && has_next).then_some(b','));
    left.offset() + usize::from(!has_previous)..right.offset() + usize::from(has_next)
}
