//! The operation that replicates only the changed bytes of an element of a document or a filter:
//!
//! ```text
//! tag | index, or an element with the field's name | bytes of the base | steps
//! ```
//!
//! The *base* is the old string or value, followed by any number of zeros. A step keeps some of its
//! bytes, and replaces the next ones. What follows the last step is kept too.
//!
//! ```text
//! kept bytes | 4 * new bytes + flags | replaced bytes, only if flagged | the new bytes
//! ```
//!
//! Numbers are LEB128 varints.

mod compare;

use std::ops::Range;

use super::element::{Element, PackedElements, write_varint};
use super::kind::CollectionType;
use super::operation::TAG_PATCH;
use crate::records::NotARecord;

/// A longer element is replicated whole. This also bounds the zeros that a patch can add.
const ELEMENT_BYTES_MAX: usize = u16::MAX as usize;

const LAST_STEP_FLAG: usize = 1;
/// Without it, a step replaces as many bytes as it has.
const RESIZES_FLAG: usize = 2;
const FLAG_BITS: u32 = 2;

/// The operation that changes parts of one element.
/// [`Operation::read`](super::Operation::read) refuses it.
///
/// A replica that is receiving a snapshot has each element either as the leader has it, or not at
/// all. It skips the patch of an element that it lacks, which a later chunk brings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElementPatch<'a> {
    /// The element to change.
    pub target: PatchTarget<'a>,
    /// Zero also stands for a field that the patch creates.
    base_bytes: usize,
    steps: &'a [u8],
}

/// What an [`ElementPatch`] changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PatchTarget<'a> {
    /// The string at this index of a document.
    Index(usize),
    /// The value of this field of a filter.
    Field(&'a [u8]),
}

impl<'a> ElementPatch<'a> {
    /// Appends the patch from `old` to `new`, unless they are equal or it would save little.
    /// Returns whether it has. For a new field, `old` is empty.
    pub fn write(target: PatchTarget<'_>, old: &[u8], new: &[u8], to: &mut Vec<u8>) -> bool {
        if old.len().max(new.len()) > ELEMENT_BYTES_MAX {
            return false;
        }
        let start = to.len();
        to.push(TAG_PATCH);
        match target {
            PatchTarget::Index(index) => write_varint(index, to),
            PatchTarget::Field(name) => Element::without_value(name).write(to),
        }
        write_varint(old.len(), to);
        let (len_max, mut base_offset, mut flags_at) = (to.len() + new.len() * 3 / 4, 0, None);
        let write_step = |replaced: Range<usize>, bytes: &[u8]| {
            write_varint(replaced.start - base_offset, to);
            (base_offset, flags_at) = (replaced.end, Some(to.len()));
            if replaced.len() == bytes.len() {
                write_varint(bytes.len() << FLAG_BITS, to);
            } else {
                write_varint(bytes.len() << FLAG_BITS | RESIZES_FLAG, to);
                write_varint(replaced.len(), to);
            }
            to.extend_from_slice(bytes);
            (to.len() <= len_max).then_some(())
        };
        let is_short = match target {
            PatchTarget::Index(_) => compare::visit_splices(old, new, write_step),
            // The bits of a filter never move.
            PatchTarget::Field(_) => compare::visit_overwrites(old, new, write_step),
        };
        let Some(at) = is_short.and(flags_at) else {
            to.truncate(start);
            return false;
        };
        to[at] |= LAST_STEP_FLAG as u8;
        true
    }

    /// Consumes the next operation if it is a valid patch.
    #[inline]
    pub fn read(kind: CollectionType, from: &mut PackedElements<'a>) -> Option<Self> {
        let mut rest = PackedElements(from.0.strip_prefix(&[TAG_PATCH])?);
        let target = match kind {
            CollectionType::Json => PatchTarget::Index(rest.read_varint()?),
            CollectionType::Bloom => PatchTarget::Field(rest.next()?.name),
            _ => return None,
        };
        let base_bytes = rest.read_varint()?;
        let (steps, after) = rest.0.split_at(visit_steps(rest.0, |_, _| ())?);
        from.0 = after;
        Some(Self { target, base_bytes, steps })
    }

    /// Replaces `new` with the result for the element `old`, which may be absent. Returns false if
    /// the patch is to be skipped.
    ///
    /// # Errors
    ///
    /// The element is not the one that the leader has changed.
    pub fn apply(self, old: Option<&[u8]>, new: &mut Vec<u8>) -> Result<bool, NotARecord> {
        let base = match (old, self.target, self.base_bytes) {
            (Some(old), _, bytes) if old.len() == bytes => old,
            (Some(_), ..) => return Err(NotARecord),
            (None, PatchTarget::Field(_), 0) => &[],
            (None, ..) => return Ok(false),
        };
        new.clear();
        new.reserve(base.len() + self.steps.len());
        let mut offset = 0;
        visit_steps(self.steps, |replaced, bytes| {
            let end = new.len() + replaced.start - offset;
            new.extend_from_slice(&base[offset.min(base.len())..replaced.start.min(base.len())]);
            new.resize(end, 0);
            new.extend_from_slice(bytes);
            offset = replaced.end;
        });
        new.extend_from_slice(base.get(offset..).unwrap_or_default());
        Ok(true)
    }
}

/// Visits the replaced range and the new bytes of each step at the start of `encoded`. Returns the
/// length of the steps; `None` if they are malformed.
#[inline]
fn visit_steps(encoded: &[u8], mut visit: impl FnMut(Range<usize>, &[u8])) -> Option<usize> {
    let (mut rest, mut end) = (PackedElements(encoded), 0);
    loop {
        let (start, head) = (end + rest.read_varint()?, rest.read_varint()?);
        let new_bytes = head >> FLAG_BITS;
        end = start + if head & RESIZES_FLAG == 0 { new_bytes } else { rest.read_varint()? };
        if end > ELEMENT_BYTES_MAX {
            return None;
        }
        visit(start..end, rest.0.split_off(..new_bytes)?);
        if head & LAST_STEP_FLAG != 0 {
            return Some(encoded.len() - rest.0.len());
        }
    }
}

#[cfg(test)]
mod tests;
