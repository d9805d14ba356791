//! Repeats the removal of ranges of a sorted set, whose record names only the two ends.
//!
//! The target may have a member with an older or a newer score than it had at the removal. Such a
//! member also has a mark of its own, now or later, so ranges must be removed before elements are
//! copied.

use piccolo_resp::value;
use piccolo_store::collection::RangeRemoval;

use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk::{self, PIPELINE_COMMANDS_MAX};
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::{Request, encode_command, is_wrong_type};

const PAGE_MEMBERS: usize = 128;
const PIPELINE_PAGES_MAX: usize = 16;

/// The search for the rank of one end of a range, among the members with its score.
struct Search<'a> {
    name: &'a [u8],
    is_last: bool,
    ranks: std::ops::Range<usize>,
}

/// Removes the target's members between each pair of [positions](RangeRemoval::position_of).
pub(super) fn remove(
    target: &mut RetryingConnection,
    key: &[u8],
    ranges: &[&[Vec<u8>; 2]],
) -> Result<(), ImportError> {
    for ranges in ranges.chunks(PIPELINE_COMMANDS_MAX / 4) {
        let ranks = find_ranks(target, key, ranges)?;
        // From the highest rank down, so that a removal changes no rank that is still needed.
        for pages in descending_pages(ranks.as_chunks().0).chunks(PIPELINE_PAGES_MAX) {
            let reads: Vec<_> =
                pages.iter().map(|&(start, end)| range_request(key, start, end)).collect();
            let (replies, mut removals) = (target.call_all(&reads)?, Vec::new());
            for reply in &replies {
                let names = parse_names(target, reply)?;
                if !names.is_empty() {
                    removals.push(encode_command(&[&[b"ZREM", key], &names[..]].concat()));
                }
            }
            bulk::write(target, &removals)?;
        }
    }
    Ok(())
}

/// For each range, the rank of its first member and the rank after its last. All binary searches
/// share their round trips.
fn find_ranks(
    target: &mut RetryingConnection,
    key: &[u8],
    ranges: &[&[Vec<u8>; 2]],
) -> Result<Vec<usize>, ImportError> {
    let (mut searches, mut counts) = (Vec::new(), Vec::new());
    for (at, position) in ranges.iter().copied().flatten().enumerate() {
        let (score, name) = RangeRemoval::score_and_name(position).unwrap_or_default();
        searches.push(Search { name, is_last: at % 2 == 1, ranks: 0..0 });
        let bounds = [format!("({score:e}"), format!("{score:e}")];
        counts.extend(bounds.map(|max| encode_command(&[b"ZCOUNT", key, b"-inf", max.as_bytes()])));
    }
    let counts = target.call_all(&counts)?;
    let parse = |reply: &Vec<u8>| match value::integer(reply) {
        None if !is_wrong_type(reply) => Err(target.unexpected_reply_error(reply)),
        count => Ok(count.unwrap_or(0) as usize),
    };
    for (search, [below, through]) in searches.iter_mut().zip(counts.as_chunks().0) {
        search.ranks = parse(below)?..parse(through)?;
    }
    loop {
        let open: Vec<_> = searches.iter_mut().filter(|it| !it.ranks.is_empty()).collect();
        if open.is_empty() {
            return Ok(searches.iter().map(|it| it.ranks.start).collect());
        }
        let middles: Vec<_> = open.iter().map(|it| it.ranks.start.midpoint(it.ranks.end)).collect();
        let reads: Vec<_> = middles.iter().map(|&at| range_request(key, at, at + 1)).collect();
        for ((search, middle), reply) in open.into_iter().zip(middles).zip(target.call_all(&reads)?)
        {
            match parse_names(target, &reply)?.first() {
                Some(&name) if name < search.name || search.is_last && name == search.name => {
                    search.ranks.start = middle + 1;
                }
                _ => search.ranks.end = middle,
            }
        }
    }
}

/// Disjoint intervals of at most a page that cover the given ones, with exclusive ends.
fn descending_pages(intervals: &[[usize; 2]]) -> Vec<(usize, usize)> {
    let mut intervals = intervals.to_vec();
    intervals.sort_unstable();
    let (mut pages, mut covered) = (Vec::new(), 0);
    for [start, end] in intervals {
        let starts = (start.max(covered)..end).step_by(PAGE_MEMBERS);
        pages.extend(starts.map(|start| (start, end.min(start + PAGE_MEMBERS))));
        covered = covered.max(end);
    }
    pages.reverse();
    pages
}

fn range_request(key: &[u8], start: usize, end: usize) -> Request {
    encode_command(&[
        b"ZRANGE",
        key,
        start.to_string().as_bytes(),
        (end - 1).to_string().as_bytes(),
    ])
}

/// A target that has restarted may have another type, which its repair corrects.
fn parse_names<'a>(
    target: &RetryingConnection,
    reply: &'a [u8],
) -> Result<Vec<&'a [u8]>, ImportError> {
    let names = value::array_items(reply).and_then(|all| all.map(value::bulk).collect());
    let names = names.or_else(|| is_wrong_type(reply).then(Vec::new));
    names.ok_or_else(|| target.unexpected_reply_error(reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_each_rank_once_from_the_highest_down() {
        let pages = descending_pages(&[[300, 500], [0, 5], [3, 9], [4, 6], [20, 20]]);
        assert_eq!(pages, [(428, 500), (300, 428), (5, 9), (0, 5)]);
    }
}
