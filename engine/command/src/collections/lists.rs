//! The list commands.

use piccolo_resp::Args;
use piccolo_store::collection::Kind::List;
use piccolo_store::collection::{Collection, Editor, Element};

use super::common::{self, len};
use super::reply_format::{ReplyFormat, count_if_all_fit_reply};
use crate::arguments::End::{self, Head, Tail};
use crate::arguments::{
    InclusiveIndexRange, index, is_keyword, match_keyword, parse_negatable, parse_non_negative,
    parse_optional_count,
};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult, slot};
use crate::cross_slot::CrossSlotPlan;
use crate::events::Event;
use crate::key_at;
use crate::order::Order;
use crate::row::{Row, commands};

pub(crate) const ROWS: &[Row] = commands! {
    "lpush" -3 [WRITE DENYOOM FAST] (1 1 1) List "1.0.0" slot!(push, Head),
        "Prepend elements to a list",
        key_flags: &["RW insert"], order: Order::PUSH;
    "rpush" -3 [WRITE DENYOOM FAST] (1 1 1) List "1.0.0" slot!(push, Tail),
        "Append elements to a list",
        key_flags: &["RW insert"], order: Order::PUSH;
    "lpushx" -3 [WRITE DENYOOM FAST] (1 1 1) List "2.2.0" slot!(push_if_exists, Head),
        "Prepend elements to a list, only if it exists",
        key_flags: &["RW insert"], event: Event::Edit("lpush"), order: Order::ADDITION;
    "rpushx" -3 [WRITE DENYOOM FAST] (1 1 1) List "2.2.0" slot!(push_if_exists, Tail),
        "Append elements to a list, only if it exists",
        key_flags: &["RW insert"], event: Event::Edit("rpush"), order: Order::ADDITION;
    "lpop" -2 [WRITE FAST] (1 1 1) List "1.0.0" slot!(pop_elements, Head, "lpop"),
        "Pop elements from the head of a list",
        key_flags: &["RW access delete"];
    "rpop" -2 [WRITE FAST] (1 1 1) List "1.0.0" slot!(pop_elements, Tail, "rpop"),
        "Pop elements from the tail of a list",
        key_flags: &["RW access delete"];
    "llen" 2 [READONLY FAST] (1 1 1) List "1.0.0" slot!(len, List),
        "Count the elements of a list",
        key_flags: &["RO"];
    "lindex" 3 [READONLY] (1 1 1) List "1.0.0" slot!(lindex),
        "Get the element at an index";
    "lrange" 4 [READONLY] (1 1 1) List "1.0.0" slot!(lrange),
        "Get the elements between two indices";
    "lpos" -3 [READONLY] (1 1 1) List "6.0.6" slot!(lpos),
        "Find the indices of an element";
    "lset" 4 [WRITE DENYOOM] (1 1 1) List "1.0.0" slot!(lset),
        "Replace the element at an index",
        key_flags: &["RW update"];
    "linsert" 5 [WRITE DENYOOM] (1 1 1) List "2.2.0" slot!(linsert),
        "Insert an element before or after another",
        key_flags: &["RW insert"], order: Order::ADDITION;
    "lrem" 4 [WRITE] (1 1 1) List "1.0.0" slot!(lrem),
        "Remove occurrences of an element",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "ltrim" 4 [WRITE] (1 1 1) List "1.0.0" slot!(ltrim),
        "Keep only the elements between two indices",
        key_flags: &["RW delete"], order: Order::TRIM;
    "lmove" 5 [WRITE DENYOOM] (1 2 1) List "6.2.0" slot!(lmove),
        "Pop an element from one list and push it to another",
        key_flags: &["RW access delete", "RW insert"], event: Event::MoveElement,
        cross_slot: Some(CrossSlotPlan::MoveElement),
        order: Order::ADDITION.returning_data();
    "rpoplpush" 3 [WRITE DENYOOM] (1 2 1) List "1.2.0" slot!(move_element, Tail, Head),
        "Move an element from the tail of one list to the head of another",
        key_flags: &["RW access delete", "RW insert"], event: Event::MoveElement,
        cross_slot: Some(CrossSlotPlan::MoveElement),
        order: Order::ADDITION.returning_data();
};

/// LPUSH and RPUSH: pushes each element at `end`, and replies with the list's new length.
fn push(call: &mut Call<'_, '_, '_>, end: End) -> HandlerResult {
    let len = call.keyspace.alter(call.key, List, |list| {
        call.args.iter().skip(2).for_each(|element| push_element(list, end, element));
        list.read().len()
    })?;
    call.reply.count(len);
    Ok(())
}

fn push_if_exists(call: &mut Call<'_, '_, '_>, end: End) -> HandlerResult {
    if call.keyspace.collection(call.key, List)?.is_empty() {
        call.reply.count(0);
        return Ok(());
    }
    push(call, end)
}

fn push_element(list: &mut Editor<'_>, end: End, element: &[u8]) {
    list.insert(if end == Head { 0 } else { list.read().len() }, element);
}

/// LPOP and RPOP: `key [count]`. `command` is the name for the arity error.
fn pop_elements(call: &mut Call<'_, '_, '_>, end: End, command: &'static str) -> HandlerResult {
    if call.args.len() > 3 {
        return Err(BadArgument::Arity(command));
    }
    let count = parse_optional_count(call.args)?;
    call.keyspace.alter(call.key, List, |list| match count {
        Some(_) if list.read().is_empty() => {
            call.reply.null_array();
            Ok(())
        }
        Some(count) => common::pop_many(list, end, count, ReplyFormat::NAMES, call.reply),
        None => common::pop_one(list, end, call.reply),
    })?
}

fn lindex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let list = call.keyspace.collection(call.key, List)?;
    // Redis parses the index only if the key exists.
    let index = if list.is_empty() { None } else { index(call.args.get(2), list.len())? };
    call.reply.bulk_or_null(index.and_then(|index| list.at(index)).map(|element| element.name));
    Ok(())
}

fn lrange(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let indices = InclusiveIndexRange::parse(call.args.get(2), call.args.get(3))?;
    let list = call.keyspace.collection(call.key, List)?;
    ReplyFormat::NAMES.write(list.range(indices.to_range(list.len())), call.reply)
}

fn lset(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.keyspace.alter(call.key, List, |list| {
        if list.read().is_empty() {
            return Err(BadArgument::NoSuchKey);
        }
        let index =
            index(call.args.get(2), list.read().len())?.ok_or(BadArgument::IndexOutOfRange)?;
        list.replace(index, call.args.get(3));
        call.reply.ok();
        Ok(())
    })?
}

fn ltrim(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let indices = InclusiveIndexRange::parse(call.args.get(2), call.args.get(3))?;
    call.keyspace.alter(call.key, List, |list| {
        let len = list.read().len();
        let kept = indices.to_range(len);
        // As in Redis, WATCH sees a modification even if no element is removed. Valkey does not,
        // but a needless abort costs only a retry.
        list.touch();
        list.cut(kept.end..len);
        list.cut(0..kept.start);
    })?;
    call.reply.ok();
    Ok(())
}

/// `source destination LEFT | RIGHT LEFT | RIGHT`
fn lmove(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    move_element(
        call,
        End::parse_left_or_right(call.args.get(3))?,
        End::parse_left_or_right(call.args.get(4))?,
    )
}

/// Moves one element from the first key's list to the second's, and replies with it, or with null
/// if the source is missing. Pushes before it pops. So an error at the destination changes nothing,
/// and a list that is both source and destination never becomes empty and keeps its TTL.
pub(crate) fn move_element(call: &mut Call<'_, '_, '_>, from: End, to: End) -> HandlerResult {
    let destination = key_at(call.args, call.keyspace, 2);
    let source = call.keyspace.collection(call.key, List)?;
    let element =
        source.at(from.index_at_distance(0, source.len())).map(|element| element.name.to_vec());
    if let Some(element) = &element {
        call.keyspace.alter(destination, List, |list| push_element(list, to, element))?;
        call.keyspace.alter(call.key, List, |list| {
            list.cut(from.take_range_from_end(0..list.read().len(), 0, 1));
        })?;
    }
    call.reply.bulk_or_null(element.as_deref());
    Ok(())
}

/// `key element [RANK rank] [COUNT count] [MAXLEN len]`
fn lpos(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let search = ElementSearch::parse(call.args)?;
    let found = search.matching_indices(call.keyspace.collection(call.key, List)?);
    if search.count.is_some() {
        let bytes = |index: &usize| ":0\r\n".len() + index.max(&1).ilog10() as usize;
        call.reply.array(count_if_all_fit_reply(found.iter().map(bytes), call.reply)?);
    } else if found.is_empty() {
        call.reply.null();
    }
    for index in found {
        call.reply.count(index);
    }
    Ok(())
}

/// `key BEFORE | AFTER pivot element`
fn linsert(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let offset = match_keyword(call.args.get(2), [("before", 0), ("after", 1)])?;
    let (pivot, element) = (call.args.get(3), call.args.get(4));
    let len = call.keyspace.alter(call.key, List, |list| {
        let Some(index) = list.read().iter().position(|it| it.name == pivot) else {
            return if list.read().is_empty() { 0 } else { -1 };
        };
        list.insert(index + offset, element);
        list.read().len() as i64
    })?;
    call.reply.integer(len);
    Ok(())
}

/// `key count element`
fn lrem(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (from, count) = end_and_magnitude(parse_integer(call.args.get(2))?);
    let search = ElementSearch {
        from,
        count: Some(unlimited_if_zero(count)),
        ..ElementSearch::for_first_match(call.args.get(3))
    };
    let removed = call.keyspace.alter(call.key, List, |list| {
        let mut found = search.matching_indices(list.read());
        found.sort_unstable();
        // Remove from the tail first, so that the remaining indices stay valid.
        for run in found.chunk_by(|index, next| index + 1 == *next).rev() {
            list.cut(run[0]..run[0] + run.len());
        }
        found.len()
    })?;
    call.reply.count(removed);
    Ok(())
}

/// A search of a list for the positions of an element, with the options of `LPOS`.
struct ElementSearch<'a> {
    /// The element to search for.
    wanted: &'a [u8],
    /// The end of the list at which the search starts.
    from: End,
    /// The number of matches to skip (RANK).
    matches_to_skip: usize,
    /// The maximum number of matches to return (COUNT); one by default.
    count: Option<usize>,
    /// The maximum number of elements to compare (MAXLEN).
    comparisons_max: usize,
}

impl<'a> ElementSearch<'a> {
    fn for_first_match(wanted: &'a [u8]) -> Self {
        Self { wanted, from: Head, matches_to_skip: 0, count: None, comparisons_max: usize::MAX }
    }

    /// Parses the arguments of LPOS. A COUNT or MAXLEN of 0 means no limit.
    fn parse(args: &Args<'a>) -> Result<Self, BadArgument> {
        let mut search = Self::for_first_match(args.get(2));
        let limit = |word, name| {
            parse_non_negative(word).map(unlimited_if_zero).ok_or(BadArgument::Negative(name))
        };
        let mut words = args.iter().skip(3);
        while let Some(option) = words.next() {
            match words.next() {
                Some(word) if is_keyword(option, "rank") => {
                    let (from, rank) = end_and_magnitude(parse_negatable(word)?);
                    search.from = from;
                    search.matches_to_skip = rank.checked_sub(1).ok_or(BadArgument::RankZero)?;
                }
                Some(word) if is_keyword(option, "count") => {
                    search.count = Some(limit(word, "COUNT")?);
                }
                Some(word) if is_keyword(option, "maxlen") => {
                    search.comparisons_max = limit(word, "MAXLEN")?;
                }
                _ => return Err(BadArgument::Syntax),
            }
        }
        Ok(search)
    }

    /// The indices of the matches, in search order.
    fn matching_indices(&self, list: Collection<'_>) -> Vec<usize> {
        let searched = self.from.take_range_from_end(0..list.len(), 0, self.comparisons_max);
        match self.from {
            Head => self.find_matches(list.range(searched.clone()).zip(searched)),
            Tail => self.find_matches(list.range_back(searched.clone()).zip(searched.rev())),
        }
    }

    /// The indices of the elements that equal `wanted`, after applying RANK and COUNT.
    fn find_matches<'e>(&self, elements: impl Iterator<Item = (Element<'e>, usize)>) -> Vec<usize> {
        let matches = elements.filter(|(it, _)| it.name == self.wanted).map(|(_, index)| index);
        matches.skip(self.matches_to_skip).take(self.count.unwrap_or(1)).collect()
    }
}

/// Splits a number into a direction and a magnitude: a negative number counts from the tail.
fn end_and_magnitude(number: i64) -> (End, usize) {
    (if number < 0 { Tail } else { Head }, number.unsigned_abs() as usize)
}

fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
