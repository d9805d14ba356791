//! The writes that edit each match of a path, and reply with a result for each.

use std::collections::BTreeMap;

use piccolo_json::{Budget, Edits, Matches, Path, Value, WorkError, last_edited};
use piccolo_resp::Reply;
use smallvec::SmallVec;

use super::stored::{self, Change};
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult};

/// The result of each match; `None` for one that the command does not apply to.
pub(super) struct Results<'a, T> {
    root: Value<'a>,
    pub(super) budget: Budget,
    pub(super) is_legacy: bool,
    pub(super) matches: Matches<'a>,
    pub(super) all: SmallVec<[Option<T>; 1]>,
}

/// Calls `edit` for each match in an existing document, and then `write_reply`. If either fails,
/// nothing changes.
///
/// A path such as `$[0,0]` matches a value twice, and Redis then edits it twice. Since the document
/// changes only at the end, `edit` also gets its previous result for the same value.
pub(super) fn edit_each<T: Clone>(
    call: &mut Call<'_, '_, '_>,
    path: &[u8],
    edit: impl for<'a> Fn(&mut Edits<'a>, Value<'a>, Option<T>) -> Result<Option<T>, BadJson>,
    write_reply: impl FnOnce(&mut Results<'_, T>, &mut Reply<'_>) -> HandlerResult,
) -> HandlerResult {
    let (bytes_max, mut budget) = (call.keyspace.value_bytes_max(), stored::budget(call.keyspace));
    stored::update(call.keyspace, call.key, |document| {
        let (document, path) = (document.ok_or(BadJson::NoKey)?, Path::parse(path)?);
        let root = document.root();
        let matches = path.select(root, &mut budget)?;
        budget.spend_on_edits(matches.len())?;
        let may_repeat = !matches.is_sorted_by(|one, next| one.offset() < next.offset());
        let (mut edits, mut by_offset) = (Edits::new(document, bytes_max), BTreeMap::new());
        let mut all = SmallVec::with_capacity(matches.len());
        for &value in &matches {
            let result = edit(&mut edits, value, by_offset.get(&value.offset()).cloned())?;
            if may_repeat && let Some(result) = &result {
                by_offset.insert(value.offset(), result.clone());
            }
            all.push(result);
        }
        let has_edits = all.iter().any(Option::is_some);
        write_reply(
            &mut Results { root, budget, is_legacy: path.is_legacy(), matches, all },
            call.reply,
        )?;
        Ok(if has_edits { Change::Edit(edits.finish()?) } else { Change::None })
    })
}

impl<'a, T> Results<'a, T> {
    /// Writes an array of all results; for a legacy path, the last one or else `error`.
    pub(super) fn write(
        &self,
        error: BadJson,
        reply: &mut Reply<'_>,
        write: impl Fn(&T, Value<'a>, &mut Reply<'_>),
    ) -> HandlerResult {
        if self.is_legacy {
            let (result, value) = self.edited().next_back().ok_or(error)?;
            write(result, value, reply);
            return Ok(());
        }
        reply.array(self.all.len());
        for (result, value) in self.all.iter().zip(&self.matches) {
            match result {
                Some(result) => write(result, *value, reply),
                None => reply.null(),
            }
        }
        Ok(())
    }

    /// Keeps only the result that a legacy path gets from a command that shifts elements.
    pub(super) fn select_legacy_result(&mut self) -> Result<(), WorkError> {
        if self.is_legacy && self.matches.len() > 1 {
            let mut edited: Vec<_> = self.edited().map(|(_, value)| value).collect();
            edited.sort_unstable_by_key(|value| value.offset());
            let last = last_edited(self.root, &edited, &mut self.budget)?.map(Value::offset);
            for (result, value) in self.all.iter_mut().zip(&self.matches) {
                result.take_if(|_| Some(value.offset()) != last);
            }
        }
        Ok(())
    }

    /// Each result with its match.
    pub(super) fn edited(&self) -> impl DoubleEndedIterator<Item = (&T, Value<'a>)> {
        self.all.iter().zip(&self.matches).filter_map(|(it, value)| Some((it.as_ref()?, *value)))
    }
}
