//! Executes GEOSEARCH, GEORADIUS and their variants.

use piccolo_resp::Reply;
use piccolo_resp::reply::bulk_bytes;
use piccolo_store::collection::{Collection, Kind};

use super::area::{Area, Shape};
use super::query::{Order, Query, Syntax};
use super::{cell, format};
use crate::bad_argument::BadArgument;
use crate::bad_argument::geo::BadGeoArgument;
use crate::call::{Call, HandlerResult};
use crate::collections::reply_format::count_if_all_fit_reply;
use crate::combine::operands::Operands;
use crate::combine::sorted_sets::build_sorted_set;

/// The limit for a polygon's vertices times the members near it, which bounds a search's time.
const EDGE_TESTS_MAX: usize = if cfg!(test) { 10 } else { 250_000_000 };
/// Most searches find at most this many members.
const MATCH_COUNT_TYPICAL: usize = 24;

/// A member inside the area.
struct Match<'a> {
    member: &'a [u8],
    score: f64,
    meters: f64,
    /// The position in the unsorted result, which orders members at the same distance.
    position: usize,
}

/// The read-only commands.
pub(super) fn read(call: &mut Call<'_, '_, '_>, syntax: Syntax) -> HandlerResult {
    let set = call.keyspace.collection(call.key, Kind::SortedSet)?;
    let query = Query::parse(*call.args, syntax, false, set)?;
    write_matches(&find(set, &query)?, &query, call.reply)
}

/// The commands that may store their result.
pub(super) fn read_or_store(
    syntax: Syntax,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let (args, members_max) = (operands.args, operands.stored_elements_max());
    let source_index = if syntax == Syntax::Search { 2 } else { 1 };
    let (set, keyspace) = operands.local_source(source_index, &[Kind::SortedSet])?;
    let query = Query::parse(args, syntax, true, set)?;
    let matches = find(set, &query)?;
    let Some(destination) = query.destination else {
        return write_matches(&matches, &query, reply);
    };
    if matches.len() > members_max {
        return Err(BadArgument::TransferTooLarge);
    }
    let members = matches.iter().map(|it| {
        (it.member, if query.stores_distance { it.meters / query.unit_meters } else { it.score })
    });
    let result = build_sorted_set(members, keyspace);
    operands.store(destination, result, reply)
}

/// The members to return, in their order.
fn find<'s>(set: Collection<'s>, query: &Query<'_>) -> Result<Vec<Match<'s>>, BadArgument> {
    let Some(shape) = query.shape.as_ref().filter(|_| !set.is_empty()) else {
        return Ok(Vec::new());
    };
    let (area, mut edge_tests) = (Area::new(shape, query.center), 0);
    let edges = if let Shape::Polygon(vertices) = shape { vertices.len() } else { 0 };
    let mut matches = Vec::with_capacity(MATCH_COUNT_TYPICAL);
    'cells: for scores in area.cells().into_iter().map(cell::Cell::scores) {
        let elements = set.iter_from(|it| it.score() < scores.start);
        for (member, score) in elements.map(|it| (it.name, it.score())) {
            if score >= scores.end {
                break;
            }
            let point = cell::point_of(score);
            if !area.may_contain(point) {
                continue;
            }
            edge_tests += edges;
            if edge_tests > EDGE_TESTS_MAX {
                return Err(BadGeoArgument::PolygonTooComplex(EDGE_TESTS_MAX).into());
            }
            if let Some(meters) = area.meters_if_inside(point) {
                matches.push(Match { member, score, meters, position: matches.len() });
            }
            if query.accepts_any && query.count == Some(matches.len()) {
                break 'cells;
            }
        }
    }
    sort_and_truncate(&mut matches, query);
    Ok(matches)
}

fn sort_and_truncate(matches: &mut Vec<Match<'_>>, query: &Query<'_>) {
    if query.order.is_none() && (query.count.is_none() || query.accepts_any) {
        return;
    }
    // Distances are not negative, so their bits have their order.
    let inversion = if query.order == Some(Order::FarthestFirst) { u64::MAX } else { 0 };
    let key = |it: &Match<'_>| (it.meters.to_bits() ^ inversion, it.position);
    if let Some(count) = query.count.filter(|count| *count < matches.len()) {
        matches.select_nth_unstable_by_key(count, key);
        matches.truncate(count);
    }
    matches.sort_unstable_by_key(key);
}

fn write_matches(matches: &[Match<'_>], query: &Query<'_>, reply: &mut Reply<'_>) -> HandlerResult {
    let details = query.detail_count();
    let bytes_max =
        |it: &Match<'_>| bulk_bytes(it.member.len()) + details * format::POINT_BYTES_MAX;
    reply.array(count_if_all_fit_reply(matches.iter().map(bytes_max), reply)?);
    for found in matches {
        if details > 0 {
            reply.array(1 + details);
        }
        reply.bulk(found.member);
        if query.with_distance {
            format::write_distance(found.meters / query.unit_meters, reply);
        }
        if query.with_hash {
            reply.integer(found.score as i64);
        }
        if query.with_coordinates {
            format::write_point(cell::point_of(found.score), reply);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use piccolo_resp::reply::REPLY_BYTES_MAX;

    use crate::tests::fixture::slot;

    #[test]
    fn a_polygon_search_with_too_many_edge_tests_is_refused() {
        let mut slot = slot();
        slot.run("GEOADD k 1 1 a 2 2 b 3 3 c 20 20 far");
        assert_eq!(slot.run("GEOSEARCH k BYPOLYGON 3 0 0 9 0 0 9"), "*3 $1 a $1 b $1 c");
        assert!(slot.run("GEOSEARCH k BYPOLYGON 4 0 0 9 0 9 9 0 9").contains("fewer vertices"));
    }

    #[test]
    fn a_reply_beyond_the_limit_is_refused() {
        let mut slot = slot();
        slot.run("GEOADD k 1 1 a 2 2 b");
        slot.earlier_reply_bytes = REPLY_BYTES_MAX - 100;
        for line in ["GEOPOS k a b", "GEORADIUS k 1 1 500 km WITHCOORD"] {
            assert!(slot.run(line).starts_with("-ERR the reply is longer"), "{line}");
        }
    }

    #[test]
    fn count_returns_a_prefix_of_the_sorted_members_even_at_equal_distances() {
        let mut slot = slot();
        (10..60).for_each(|member| _ = slot.run(&format!("GEOADD k 1 1 {member}")));
        assert_eq!(slot.run("GEORADIUS k 1 1 1 km COUNT 3"), "*3 $2 10 $2 11 $2 12");
    }
}
