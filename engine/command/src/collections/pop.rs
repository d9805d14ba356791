//! Popping elements from an end of a list or a sorted set.

use piccolo_resp::Reply;
use piccolo_store::collection::Editor;

use super::reply_format::{ReplyFormat, write_popped};
use crate::arguments::End;
use crate::call::Outcome;

/// Pops up to `count` elements into the reply. If the reply would be too long, pops nothing.
pub(crate) fn pop_many(
    editor: &mut Editor<'_>,
    end: End,
    count: usize,
    format: ReplyFormat,
    reply: &mut Reply<'_>,
) -> Outcome {
    let indices = end.take_range(0..editor.read().len(), 0, count);
    format.popped().write_range(editor.read(), indices.clone(), end, reply)?;
    editor.cut(indices);
    Ok(())
}

/// Pops one element into the reply, or writes null if the collection is empty.
pub(super) fn pop_one(editor: &mut Editor<'_>, end: End, reply: &mut Reply<'_>) -> Outcome {
    let indices = end.take_range(0..editor.read().len(), 0, 1);
    match editor.read().at(indices.start) {
        Some(element) => write_popped(element.name, reply)?,
        None => reply.null(),
    }
    editor.cut(indices);
    Ok(())
}
