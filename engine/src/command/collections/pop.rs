//! Elements taken from an end of a list or of a sorted set.

use super::arguments::End;
use super::call::Outcome;
use super::listing::{Form, write_popped};
use crate::resp::Reply;
use crate::store::collection::Editor;

/// Replies and removes up to `count` elements; does neither if they are too long.
pub(in crate::command) fn several(
    editor: &mut Editor<'_>,
    end: End,
    count: usize,
    form: Form,
    reply: &mut Reply<'_>,
) -> Outcome {
    let indices = end.part(0..editor.read().len(), 0, count);
    form.popped().write_range(editor.read(), indices.clone(), end, reply)?;
    editor.cut(indices);
    Ok(())
}

/// Replies and removes one element; replies a null if there is none.
pub(super) fn one(editor: &mut Editor<'_>, end: End, reply: &mut Reply<'_>) -> Outcome {
    let indices = end.part(0..editor.read().len(), 0, 1);
    match editor.read().at(indices.start) {
        Some(element) => write_popped(element.name, reply)?,
        None => reply.null(),
    }
    editor.cut(indices);
    Ok(())
}
