//! LPOS, LINSERT and LREM, which search a list for an element.

use piccolo_resp::Args;
use piccolo_store::collection::Kind::List;
use piccolo_store::collection::{Collection, Element};

use super::reply_format::count_fitting;
use crate::arguments::{End, is_keyword, match_keyword, parse_negatable, parse_non_negative};
use crate::bad_argument::{BadArgument, integer};
use crate::call::{Call, Outcome};

/// `key element [RANK rank] [COUNT count] [MAXLEN len]`
pub(super) fn lpos(call: &mut Call<'_, '_, '_>) -> Outcome {
    let search = Search::parse(call.args)?;
    let found = search.indices(call.keyspace.collection(call.key, List)?);
    if search.count.is_some() {
        let bytes = |index: &usize| ":0\r\n".len() + index.max(&1).ilog10() as usize;
        call.reply.array(count_fitting(found.iter().map(bytes), call.reply)?);
    } else if found.is_empty() {
        call.reply.null();
    }
    for index in found {
        call.reply.count(index);
    }
    Ok(())
}

/// `key BEFORE | AFTER pivot element`
pub(super) fn linsert(call: &mut Call<'_, '_, '_>) -> Outcome {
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
pub(super) fn lrem(call: &mut Call<'_, '_, '_>) -> Outcome {
    let (from, count) = split_direction(integer(call.args.get(2))?);
    let search =
        Search { from, count: Some(all_if_zero(count)), ..Search::first(call.args.get(3)) };
    let removed = call.keyspace.alter(call.key, List, |list| {
        let mut found = search.indices(list.read());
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

struct Search<'a> {
    wanted: &'a [u8],
    from: End,
    /// The number of matches to skip (RANK).
    skipped: usize,
    /// The maximum number of matches to return (COUNT); one by default.
    count: Option<usize>,
    /// The maximum number of elements to compare (MAXLEN).
    max_len: usize,
}

impl<'a> Search<'a> {
    fn first(wanted: &'a [u8]) -> Self {
        Self { wanted, from: End::Head, skipped: 0, count: None, max_len: usize::MAX }
    }

    fn parse(args: &Args<'a>) -> Result<Self, BadArgument> {
        let mut search = Self::first(args.get(2));
        let limit = |word, name| {
            parse_non_negative(word).map(all_if_zero).ok_or(BadArgument::Negative(name))
        };
        let mut words = args.iter().skip(3);
        while let Some(option) = words.next() {
            match words.next() {
                Some(word) if is_keyword(option, "rank") => {
                    let (from, rank) = split_direction(parse_negatable(word)?);
                    search.from = from;
                    search.skipped = rank.checked_sub(1).ok_or(BadArgument::RankZero)?;
                }
                Some(word) if is_keyword(option, "count") => {
                    search.count = Some(limit(word, "COUNT")?);
                }
                Some(word) if is_keyword(option, "maxlen") => {
                    search.max_len = limit(word, "MAXLEN")?;
                }
                _ => return Err(BadArgument::Syntax),
            }
        }
        Ok(search)
    }

    /// The indices of the matches, in search order.
    fn indices(&self, list: Collection<'_>) -> Vec<usize> {
        let searched = self.from.take_range(0..list.len(), 0, self.max_len);
        match self.from {
            End::Head => self.find_matches(list.range(searched.clone()).zip(searched)),
            End::Tail => self.find_matches(list.range_back(searched.clone()).zip(searched.rev())),
        }
    }

    fn find_matches<'e>(&self, elements: impl Iterator<Item = (Element<'e>, usize)>) -> Vec<usize> {
        let matches = elements.filter(|(it, _)| it.name == self.wanted).map(|(_, index)| index);
        matches.skip(self.skipped).take(self.count.unwrap_or(1)).collect()
    }
}

/// Splits a number into a direction and a magnitude: a negative number counts from the tail.
fn split_direction(number: i64) -> (End, usize) {
    (if number < 0 { End::Tail } else { End::Head }, number.unsigned_abs() as usize)
}

fn all_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
