//! The sorted set commands. Members are ordered by score, then lexicographically.

use piccolo_store::collection::Kind::SortedSet;

use super::common::{self, len, remove, scan};
use super::random::random_elements;
use super::reply_format::ReplyFormat;
use super::zadd::{zadd, zadd_event_name, zincrby};
use super::zrange::RangeBy::{self, Lex, Rank, Score};
use super::zrange::RangeSyntax::{self, Fixed, Full};
use super::zrange::{Interval, RangeQuery};
use crate::arguments::End::{self, Head, Tail};
use crate::arguments::{has_trailing_option, parse_optional_count};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::events::Event;
use crate::order::Order;
use crate::row::{Row, commands, tip};

pub(crate) const ROWS: &[Row] = commands! {
    "zadd" -4 [WRITE DENYOOM FAST] (1 1 1) SortedSet "1.2.0" slot!(zadd),
        "Add members to a sorted set, or change their scores",
        key_flags: &["RW update"], event: Event::EditNamedBy(zadd_event_name), order: Order::ZADD;
    "zincrby" 4 [WRITE DENYOOM FAST] (1 1 1) SortedSet "1.2.0" slot!(zincrby),
        "Add a number to the score of a member",
        event: Event::Edit("zincr"), order: Order::ADDITION;
    "zrem" -3 [WRITE FAST] (1 1 1) SortedSet "1.2.0" slot!(remove, SortedSet),
        "Remove members from a sorted set",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "zcard" 2 [READONLY FAST] (1 1 1) SortedSet "1.2.0" slot!(len, SortedSet),
        "Count the members of a sorted set",
        key_flags: &["RO"];
    "zscore" 3 [READONLY FAST] (1 1 1) SortedSet "1.2.0" slot!(zscore),
        "Get the score of a member";
    "zmscore" -3 [READONLY FAST] (1 1 1) SortedSet "6.2.0" slot!(zmscore),
        "Get the scores of several members";
    "zrank" -3 [READONLY FAST] (1 1 1) SortedSet "2.0.0" slot!(rank, Head, "zrank"),
        "Get the rank of a member, counted from the lowest score";
    "zrevrank" -3 [READONLY FAST] (1 1 1) SortedSet "2.0.0" slot!(rank, Tail, "zrevrank"),
        "Get the rank of a member, counted from the highest score";
    "zcount" 4 [READONLY FAST] (1 1 1) SortedSet "2.0.0" slot!(count, Score),
        "Count the members between two scores";
    "zlexcount" 4 [READONLY FAST] (1 1 1) SortedSet "2.8.9" slot!(count, Lex),
        "Count the members in a lexicographic range";
    "zrange" -4 [READONLY] (1 1 1) SortedSet "1.2.0" slot!(range, Full),
        "Get a range of members by rank, score or lexicographic order";
    "zrevrange" -4 [READONLY] (1 1 1) SortedSet "1.2.0" slot!(range, Fixed(Rank, Tail)),
        "Get the members between two ranks, in reverse order";
    "zrangebyscore" -4 [READONLY] (1 1 1) SortedSet "1.0.5" slot!(range, Fixed(Score, Head)),
        "Get the members between two scores";
    "zrevrangebyscore" -4 [READONLY] (1 1 1) SortedSet "2.2.0" slot!(range, Fixed(Score, Tail)),
        "Get the members between two scores, in reverse order";
    "zrangebylex" -4 [READONLY] (1 1 1) SortedSet "2.8.9" slot!(range, Fixed(Lex, Head)),
        "Get the members in a lexicographic range";
    "zrevrangebylex" -4 [READONLY] (1 1 1) SortedSet "2.8.9" slot!(range, Fixed(Lex, Tail)),
        "Get the members in a lexicographic range, in reverse order";
    "zremrangebyrank" 4 [WRITE] (1 1 1) SortedSet "2.0.0" slot!(remove_range, Rank),
        "Remove the members between two ranks",
        key_flags: &["RW delete"], order: Order::TRIM;
    "zremrangebyscore" 4 [WRITE] (1 1 1) SortedSet "1.2.0" slot!(remove_range, Score),
        "Remove the members between two scores",
        key_flags: &["RW delete"], order: Order::TRIM;
    "zremrangebylex" 4 [WRITE] (1 1 1) SortedSet "2.8.9" slot!(remove_range, Lex),
        "Remove the members in a lexicographic range",
        key_flags: &["RW delete"], order: Order::TRIM;
    "zpopmin" -2 [WRITE FAST] (1 1 1) SortedSet "5.0.0" slot!(pop_members, Head),
        "Pop the members with the lowest scores",
        key_flags: &["RW access delete"];
    "zpopmax" -2 [WRITE FAST] (1 1 1) SortedSet "5.0.0" slot!(pop_members, Tail),
        "Pop the members with the highest scores",
        key_flags: &["RW access delete"];
    "zrandmember" -2 [READONLY] (1 1 1) SortedSet "6.2.0" slot!(random_elements, SortedSet),
        "Get random members of a sorted set",
        tips: &[tip::NONDETERMINISTIC],
        note: "The count must be at least -1000000.";
    "zscan" -3 [READONLY] (1 1 1) SortedSet "2.8.0"
        slot!(scan, SortedSet, ReplyFormat::SCORED_AS_TEXT),
        "Iterate over the members of a sorted set",
        tips: &[tip::NONDETERMINISTIC];
};

fn zscore(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let set = call.keyspace.collection(call.key, SortedSet)?;
    call.reply.double_or_null(set.score(call.args.get(2)));
    Ok(())
}

fn zmscore(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let set = call.keyspace.collection(call.key, SortedSet)?;
    call.reply.array(call.args.len() - 2);
    call.args.iter().skip(2).for_each(|member| call.reply.double_or_null(set.score(member)));
    Ok(())
}

/// ZRANK and ZREVRANK: `key member [WITHSCORE]`. `command` is the name for the arity error.
fn rank(call: &mut Call<'_, '_, '_>, from: End, command: &'static str) -> HandlerResult {
    if call.args.len() > 4 {
        return Err(BadArgument::Arity(command));
    }
    let (member, with_score) = (call.args.get(2), has_trailing_option(call.args, 3, "withscore")?);
    let set = call.keyspace.collection(call.key, SortedSet)?;
    match set.rank(member).map(|rank| from.index_at_distance(rank, set.len())) {
        Some(rank) if with_score => {
            call.reply.array(2);
            call.reply.count(rank);
            call.reply.double_or_null(set.score(member));
        }
        Some(rank) => call.reply.count(rank),
        None if with_score => call.reply.null_array(),
        None => call.reply.null(),
    }
    Ok(())
}

/// ZCOUNT and ZLEXCOUNT: `key min max`.
fn count(call: &mut Call<'_, '_, '_>, by: RangeBy) -> HandlerResult {
    let interval = Interval::parse(by, call.args.get(2), call.args.get(3))?;
    call.reply.count(interval.ranks(call.keyspace.collection(call.key, SortedSet)?).len());
    Ok(())
}

/// ZRANGE and its older forms, such as ZREVRANGEBYSCORE; `syntax` says which.
fn range(call: &mut Call<'_, '_, '_>, syntax: RangeSyntax) -> HandlerResult {
    let query = RangeQuery::parse(call.args, syntax)?;
    let set = call.keyspace.collection(call.key, SortedSet)?;
    query.format.write_range(set, query.ranks(set), query.start_from_end, call.reply)
}

/// `key min max`: removes the members in the range, and replies with their number.
fn remove_range(call: &mut Call<'_, '_, '_>, by: RangeBy) -> HandlerResult {
    let interval = Interval::parse(by, call.args.get(2), call.args.get(3))?;
    Ok(call.keyspace.alter(call.key, SortedSet, |set| {
        let ranks = interval.ranks(set.read());
        call.reply.count(ranks.len());
        set.cut(ranks);
    })?)
}

/// ZPOPMIN and ZPOPMAX: `key [count]`. Replies with the members and their scores.
fn pop_members(call: &mut Call<'_, '_, '_>, end: End) -> HandlerResult {
    let (count, format) = match parse_optional_count(call.args)? {
        Some(count) => (count, ReplyFormat::SCORED),
        None => (1, ReplyFormat::SCORED_FLAT),
    };
    call.keyspace
        .alter(call.key, SortedSet, |set| common::pop_many(set, end, count, format, call.reply))?
}
