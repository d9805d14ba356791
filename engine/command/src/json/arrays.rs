//! The writes to arrays.

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_json::{Budget, DEPTH_MAX, Edits, Matches, Text, Value, is_legacy_path, relocate};
use piccolo_resp::Reply;
use piccolo_schema::limits::COMMAND_BYTES_MAX;
use smallvec::SmallVec;

use super::arguments::{nearest_index, parse_index, parse_value, path_at, resolve_index};
use super::each_match::{Results, edit_each};
use super::reply::{Encoding, Limit};
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult};

pub(super) const NOT_AN_ARRAY: BadJson = BadJson::NoMatchOr("not an array");

/// `key path value [value ...]`: replies with the new lengths.
pub(super) fn append(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    if call.args.len() < 4 {
        return Err(BadArgument::Arity("json.arrappend"));
    }
    insert_values(call, None, 3)
}

/// `key path index value [value ...]`: replies with the new lengths.
pub(super) fn insert(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    insert_values(call, Some(parse_index(call.args.get(3))?), 4)
}

/// `key path start stop`: keeps that inclusive range, and replies with the new lengths.
pub(super) fn trim(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (start, stop) = (parse_index(call.args.get(3))?, parse_index(call.args.get(4))?);
    edit_each::<Range<usize>>(
        call,
        call.args.get(2),
        |edits, array, kept| {
            let Some(old) = kept.or_else(|| Some(0..len_of(array)?)) else { return Ok(None) };
            let start = old.start + resolve_index(start, old.len()).min(old.len());
            let end = (old.start + nearest_index(stop, old.len()) + 1).clamp(start, old.end);
            edits.remove_elements(array, old.start..start);
            edits.remove_elements(array, end..old.end);
            Ok(Some(start..end))
        },
        |results, reply| {
            results.select_legacy_result()?;
            results.write(NOT_AN_ARRAY, reply, |it, _, reply| reply.count(it.len()))
        },
    )
}

/// `key [FORMAT name] [path [index]]`: replies with the removed elements.
pub(super) fn pop(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, mut encoding, mut path_index) = (call.args, Encoding::Text, 2);
    if args.len() > 3 && is_keyword(args.get(2), "format") {
        (encoding, path_index) = (Encoding::parse(args.get(3), b"STRINGS")?, 4);
        if !call.reply.resp3() {
            return Err(BadJson::FormatInResp2.into());
        }
    }
    let path = path_at(args, path_index);
    if encoding != Encoding::Text && is_legacy_path(path) {
        return Err(BadJson::FormatWithLegacyPath.into());
    }
    // Redis ignores an index that is no integer.
    let index = args.iter().nth(path_index + 1).and_then(|it| parse_index(it).ok()).unwrap_or(-1);
    edit_each::<Popped>(
        call,
        path,
        |edits, array, previous| {
            let Some(len) = len_of(array) else { return Ok(None) };
            let popped = previous.unwrap_or_default().and_one_more(index, len);
            if let Some(last) = popped.last {
                edits.remove_elements(array, last..last + 1);
            }
            Ok(Some(popped).filter(|it| it.last.is_some() || is_legacy_path(path)))
        },
        |results, reply| write_popped(results, encoding, reply),
    )
}

/// Inserts the arguments from `first` on before `index`, or else at the end.
fn insert_values(call: &mut Call<'_, '_, '_>, index: Option<i64>, first: usize) -> HandlerResult {
    let texts = call.args.iter().skip(first).map(parse_value);
    let texts = texts.collect::<Result<SmallVec<[_; 1]>, _>>()?;
    let values: SmallVec<[_; 1]> = texts.iter().map(Text::root).collect();
    edit_each::<usize>(
        call,
        call.args.get(2),
        |edits, array, previous| {
            let Some(len) = len_of(array) else { return Ok(None) };
            if index.is_some_and(|index| index.unsigned_abs() > len as u64) {
                return Err(BadJson::InsertionOutOfBounds);
            }
            edits.insert(array, index.map_or(usize::MAX, |it| resolve_index(it, len)), &values);
            Ok(Some(previous.unwrap_or(len) + values.len()))
        },
        |results, reply| {
            if index.is_some() {
                results.select_legacy_result()?;
            }
            results.write(NOT_AN_ARRAY, reply, |len, _, reply| reply.count(*len))
        },
    )
}

fn len_of(array: Value<'_>) -> Option<usize> {
    array.is_array().then(|| array.child_count()).flatten()
}

/// The elements that were popped from one array, by their original indices. Repeated pops with the
/// same index remove adjacent elements.
#[derive(Clone, Copy, Default)]
struct Popped {
    start: usize,
    count: usize,
    /// `None` if the last pop found the array empty.
    last: Option<usize>,
}

impl Popped {
    fn and_one_more(self, index: i64, original_len: usize) -> Self {
        if self.count == original_len {
            return Self { last: None, ..self };
        }
        let start = nearest_index(index, original_len - self.count);
        let last = if start < self.start { start } else { start + self.count };
        Self { start, count: self.count + 1, last: Some(last) }
    }
}

/// As for other pops, the reply must fit in one frame between nodes, or its elements would be lost.
fn write_popped(
    results: &mut Results<'_, Popped>,
    encoding: Encoding,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let limit = Limit::new(reply, COMMAND_BYTES_MAX);
    let elements = results.edited().filter_map(|(it, array)| array.children().nth(it.last?));
    let mut elements: Matches<'_> = elements.collect();
    limit.check(reply, elements.iter().map(|it| it.text_bytes()).sum())?;
    if encoding == Encoding::Expanded {
        elements.iter().try_for_each(|it| results.budget.spend_on_decoding(*it, DEPTH_MAX))?;
    }
    elements.sort_unstable_by_key(|element| element.offset());
    let shortened = without_inner_pops(&elements, &mut results.budget)?;
    results.select_legacy_result()?;
    results.write(NOT_AN_ARRAY, reply, |popped, array, reply| {
        match popped.last.and_then(|index| array.children().nth(index)) {
            Some(element) if let Some(list) = shortened.get(&element.offset()) => {
                encoding.write(Value::root(list), reply);
            }
            Some(element) => encoding.write(element, reply),
            None => reply.null(),
        }
    })?;
    limit.check(reply, 0)
}

/// Redis pops from inner arrays first. Returns, by offset, what remains of each of the sorted
/// `popped` elements that contains others.
fn without_inner_pops(
    popped: &[Value<'_>],
    budget: &mut Budget,
) -> Result<BTreeMap<usize, Vec<Vec<u8>>>, BadArgument> {
    let mut shortened = BTreeMap::new();
    for (index, outer) in popped.iter().enumerate() {
        let later = &popped[index + 1..];
        if later.first().is_some_and(|next| outer.contains(*next)) {
            let end = outer.offset() + outer.text_bytes();
            let inner = &later[..later.partition_point(|it| it.offset() < end)];
            let mut copy = outer.to_text().to_list();
            let mut edits = Edits::new(&copy, usize::MAX);
            for element in relocate(*outer, inner, Value::root(&copy), budget)? {
                edits.remove(element);
            }
            edits.finish()?.apply(&mut copy);
            shortened.insert(outer.offset(), copy);
        }
    }
    Ok(shortened)
}
