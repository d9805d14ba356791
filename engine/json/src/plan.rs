//! Turns edits into splices of the text: drops the overridden ones, and adds or removes commas.

use std::ops::Range;

use crate::limits::LimitError;
use crate::rewrite::Splices;
use crate::tree::Tree;
use crate::value::{Delimiter, Value};

pub(crate) struct Planner<'a> {
    pub(crate) tree: Tree<'a>,
    /// The new text of all edits.
    pub(crate) text: Vec<u8>,
    pub(crate) removed_count: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Edit {
    pub(crate) target: Target,
    /// In [`Planner::text`], or for a move in the document. It is empty for a removal.
    new: Range<usize>,
    is_move: bool,
    is_too_deep: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// A value, or the empty range before the closing quote of a string.
    Text { start: usize, end: usize },
    /// The children between two delimiters of one container. An insertion has none between them.
    Children { left: Delimiter, right: Delimiter },
}

impl Planner<'_> {
    pub(crate) fn plan(&mut self, mut edits: Vec<Edit>) -> Result<Splices, LimitError> {
        edits.sort_by_key(Edit::sort_key);
        // A move needs the edits that the removal of its source overrides.
        let all = if edits.iter().any(|it| it.is_move) { edits.clone() } else { Vec::new() };
        edits.dedup_by(|next, kept| kept.absorb(next));
        if edits.iter().any(|edit| edit.is_too_deep) {
            return Err(LimitError::TooDeep);
        }
        self.removed_count += edits.iter().filter(|edit| edit.is_removal()).count();
        for edit in edits.iter_mut().filter(|it| it.is_move) {
            edit.new = self.copy_edited(edit.new.clone(), &all)?;
            self.removed_count -= 1;
        }
        let mut splices = Splices::default();
        for run in edits.chunk_by(Edit::shares_delimiter_with) {
            splices.push(|out| write_run(run, &self.text, out));
        }
        Ok(splices)
    }

    /// Appends a member to the new text, with those of the sorted `edits` that are inside it.
    fn copy_edited(
        &mut self,
        member: Range<usize>,
        edits: &[Edit],
    ) -> Result<Range<usize>, LimitError> {
        let index_at = |offset| edits.partition_point(|it| it.target.range().start < offset);
        let splices = self.plan(edits[index_at(member.start)..index_at(member.end)].to_vec())?;
        let start = self.text.len();
        self.text.extend(splices.apply_to_text(self.tree, member));
        Ok(start..self.text.len())
    }
}

impl Edit {
    pub(crate) fn new(target: Target, new: Range<usize>, is_too_deep: bool) -> Self {
        Self { target, new, is_move: false, is_too_deep }
    }

    /// The removal and the insertion that move a member within its object.
    pub(crate) fn to_move(source: Target, destination: Target) -> [Self; 2] {
        let new = source.range().start + 1..source.range().end;
        let insertion = Self { is_move: true, ..Self::new(destination, new, false) };
        [Self::new(source, 0..0, false), insertion]
    }

    fn is_removal(&self) -> bool {
        matches!(self.target, Target::Children { .. }) && self.new.is_empty()
    }

    /// At one offset, a container's replacement precedes insertions, which precede removals.
    fn sort_key(&self) -> (usize, bool, bool) {
        let is_inside = matches!(self.target, Target::Children { .. });
        (self.target.range().start, is_inside, self.is_removal())
    }

    /// Takes the place of the next edit in the order, if that starts in text that this one deletes.
    fn absorb(&mut self, next: &mut Self) -> bool {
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

    fn shares_delimiter_with(&self, next: &Self) -> bool {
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

    pub(crate) fn of_children(first: Value<'_>, siblings: usize) -> Self {
        Self::Children { left: first.delimiter_before(), right: first.delimiter_after(siblings) }
    }

    pub(crate) fn range(self) -> Range<usize> {
        match self {
            Self::Text { start, end } => start..end,
            Self::Children { left, right } => left.offset()..right.offset(),
        }
    }
}

/// Writes the new text of edits that share delimiters. Returns the range that it replaces.
fn write_run(run: &[Edit], text: &[u8], out: &mut Vec<u8>) -> Range<usize> {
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
