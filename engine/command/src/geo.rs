//! The geo commands. A geo index is a sorted set whose scores are 52-bit geohashes.
//!
//! Floating-point operations have the same order as in Valkey, so replies have the same digits.

mod area;
mod cell;
mod format;
mod point;
mod query;
mod search;

use piccolo_store::collection::Kind;
use smallvec::SmallVec;

use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::collections::reply_format::count_if_all_fit_reply;
use crate::collections::zadd::ZaddOptions;
use crate::combine::{combiner, run_in_slot};
use crate::events::Event;
use crate::executor::Executor::Slot;
use crate::order::Order;
use crate::row::{Row, commands};
use point::Point;
use query::Syntax::{Radius, RadiusByMember, Search};

pub(super) const ROWS: &[Row] = commands! {
    "geoadd" -5 [WRITE DENYOOM] (1 1 1) Geo "3.2.0" slot!(geoadd),
        "Add members with their positions to a geo index",
        key_flags: &["RW update"], event: Event::Edit("zadd"), order: Order::ADDITION;
    "geopos" -2 [READONLY] (1 1 1) Geo "3.2.0" slot!(geopos),
        "Get the longitudes and latitudes of members";
    "geohash" -2 [READONLY] (1 1 1) Geo "3.2.0" slot!(geohash),
        "Get the positions of members as geohash strings";
    "geodist" -4 [READONLY] (1 1 1) Geo "3.2.0" slot!(geodist),
        "Get the distance between two members";
    "geosearch" -7 [READONLY] (1 1 1) Geo "6.2.0" slot!(search::read, Search),
        "Get the members in a circle, box or polygon",
        note: "With Valkey's `BYPOLYGON`.";
    "geosearchstore" -8 [WRITE DENYOOM] (1 2 1) Geo "6.2.0" Slot(run_in_slot),
        "Store the members in a circle, box or polygon",
        combiner: combiner!(search::read_or_store, Search),
        key_flags: &["OW update", "RO access"];
    "georadius" -6 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_STORE) Geo "3.2.0" Slot(run_in_slot),
        "Get or store the members near a position",
        combiner: combiner!(search::read_or_store, Radius),
        key_flags: &["RO access", "OW update", "OW update"], event: Event::Edit("georadiusstore");
    "georadius_ro" -6 [READONLY] (1 1 1) Geo "3.2.10" slot!(search::read, Radius),
        "Get the members near a position";
    "georadiusbymember" -5 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_STORE) Geo "3.2.0"
        Slot(run_in_slot),
        "Get or store the members near a member",
        combiner: combiner!(search::read_or_store, RadiusByMember),
        key_flags: &["RO access", "OW update", "OW update"], event: Event::Edit("georadiusstore");
    "georadiusbymember_ro" -5 [READONLY] (1 1 1) Geo "3.2.10"
        slot!(search::read, RadiusByMember),
        "Get the members near a member";
};

/// `key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]`
fn geoadd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, mut options) = (call.args, ZaddOptions::default());
    let parse_option = |word: &&[u8]| {
        ["nx", "xx", "ch"].iter().any(|it| is_keyword(word, it)) && options.parse_option(word)
    };
    let first = 2 + args.iter().skip(2).take_while(parse_option).count();
    let words = args.len() - first;
    if !words.is_multiple_of(3) || options.check(words / 3 * 2).is_err() {
        return Err(BadArgument::Syntax);
    }
    let mut pairs = SmallVec::<[_; 4]>::new();
    for at in (first..args.len()).step_by(3) {
        let point = query::parse_point([args.get(at), args.get(at + 1)])?;
        pairs.push((cell::score_of(point), args.get(at + 2)));
    }
    let count = call.keyspace.alter(call.key, Kind::SortedSet, |set| {
        pairs.iter().filter(|pair| options.set_score(set, **pair)).count()
    })?;
    call.reply.count(count);
    Ok(())
}

fn geopos(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    write_each_position(call, |point, reply| match point {
        Some(point) => format::write_point(point, reply),
        None => reply.null_array(),
    })
}

fn geohash(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    write_each_position(call, |point, reply| match point {
        Some(point) => reply.bulk(&cell::standard_geohash(point)),
        None => reply.null(),
    })
}

/// `key [member ...]`: replies with an array, whose items `write` writes.
fn write_each_position(
    call: &mut Call<'_, '_, '_>,
    write: impl Fn(Option<Point>, &mut piccolo_resp::Reply<'_>),
) -> HandlerResult {
    let set = call.keyspace.collection(call.key, Kind::SortedSet)?;
    let lengths = (2..call.args.len()).map(|_| format::POINT_BYTES_MAX);
    call.reply.array(count_if_all_fit_reply(lengths, call.reply)?);
    for member in call.args.iter().skip(2) {
        write(set.score(member).map(cell::point_of), call.reply);
    }
    Ok(())
}

/// `key member member [unit]`
fn geodist(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let unit_meters = match call.args.len() {
        4 => 1.0,
        5 => query::parse_unit(call.args.get(4))?,
        _ => return Err(BadArgument::Syntax),
    };
    let set = call.keyspace.collection(call.key, Kind::SortedSet)?;
    match [2, 3].map(|at| set.score(call.args.get(at)).map(cell::point_of)) {
        [Some(from), Some(to)] => {
            let meters = point::Origin::new(from).meters_to(to);
            format::write_distance(meters / unit_meters, call.reply);
        }
        _ => call.reply.null(),
    }
    Ok(())
}
