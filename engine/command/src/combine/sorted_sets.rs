//! ZINTER, ZUNION, ZDIFF, their STORE variants, ZINTERCARD and ZRANGESTORE.

use std::cmp::Ordering;
use std::ops::Range;

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::{Element, Kind, OwnedCollection};
use piccolo_store::keyspace::Keyspace;

use super::algebra::ScoreAggregate::{Count, Max, Min, Sum};
use super::algebra::{Member, Operator, Scoring, SetOperation};
use super::operands::{Operands, SET_KINDS};
use crate::arguments::{is_keyword, limit, match_keyword};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::HandlerResult;
use crate::collections::reply_format::ReplyFormat;
use crate::collections::score;
use crate::collections::zrange::RangeQuery;
use crate::key_spec::keys_after_count;

/// ZINTER, ZUNION and ZDIFF: `numkeys key [key ...] [options]`.
pub(super) fn write_result(
    operator: Operator,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let (args, mut format) = (operands.args, ReplyFormat::NAMES);
    let keys = parse_numkeys_range(&args, 1)?;
    let options = args.iter().skip(keys.end);
    let (sources, _) = operands.sources(keys, SET_KINDS)?;
    let scoring = parse_options(operator, sources.len(), options, Some(&mut format))?;
    let operation = SetOperation::new(sources).with_scoring(&scoring);
    let members = sorted_result(operation, operator, usize::MAX)?;
    let packed: Vec<_> =
        members.into_iter().map(|(name, score)| (name, score.to_be_bytes())).collect();
    format.write(packed.iter().map(|(name, value)| Element { name, value }), reply)
}

/// ZINTERSTORE, ZUNIONSTORE and ZDIFFSTORE: `destination numkeys key [key ...] [options]`.
pub(super) fn store(
    operator: Operator,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let args = operands.args;
    let keys = parse_numkeys_range(&args, 2)?;
    let options = args.iter().skip(keys.end);
    let members_max = operands.stored_elements_max();
    let target = operands.destination_among(keys.clone());
    let (sources, keyspace) = operands.sources(keys, SET_KINDS)?;
    let scoring = parse_options(operator, sources.len(), options, None)?;
    let operation = SetOperation::new(sources).with_scoring(&scoring);
    if let Some(edits) = target.and_then(|at| operation.edits(operator, at, Kind::SortedSet)) {
        return operands.store_edits(Kind::SortedSet, &edits, reply);
    }
    let members = sorted_result(operation, operator, members_max)?;
    let result = build_sorted_set(members.into_iter(), keyspace);
    operands.store(args.get(1), result, reply)
}

/// ZINTERCARD: `numkeys key [key ...] [LIMIT count]`.
pub(super) fn count(operands: &mut Operands<'_, '_>, reply: &mut Reply<'_>) -> HandlerResult {
    let args = operands.args;
    let keys = parse_numkeys_range(&args, 1)?;
    let options = args.iter().skip(keys.end);
    let (sources, _) = operands.sources(keys, SET_KINDS)?;
    reply.integer(SetOperation::new(sources).intersection().take(limit(options)?).count() as i64);
    Ok(())
}

/// ZRANGESTORE: `destination source start stop [options]`.
pub(super) fn store_range(operands: &mut Operands<'_, '_>, reply: &mut Reply<'_>) -> HandlerResult {
    let query = RangeQuery::parse_zrangestore(&operands.args)?;
    let members_max = operands.stored_elements_max();
    let (source, keyspace) = operands.local_source(2, &[Kind::SortedSet])?;
    let ranks = query.ranks(source);
    if ranks.len() > members_max {
        return Err(BadArgument::TransferTooLarge);
    }
    let range = source.range(ranks);
    let result = build_sorted_set(range.map(|element| (element.name, element.score())), keyspace);
    operands.store(operands.args.get(1), result, reply)
}

/// The argument indices of the keys that follow `numkeys` at `index`.
fn parse_numkeys_range(args: &Args<'_>, index: usize) -> Result<Range<usize>, BadArgument> {
    if parse_integer(args.get(index))? < 1 {
        return Err(BadArgument::NoKeys(String::from_utf8_lossy(args.get(0)).to_lowercase()));
    }
    keys_after_count(args, index).ok_or(BadArgument::Syntax)
}

/// Parses `[WEIGHTS weight ...] [AGGREGATE function] [WITHSCORES]`. WITHSCORES is accepted only if
/// there is a reply `format` to update.
pub(super) fn parse_options<'w>(
    operator: Operator,
    source_count: usize,
    mut options: impl ExactSizeIterator<Item = &'w [u8]>,
    mut format: Option<&mut ReplyFormat>,
) -> Result<Scoring, BadArgument> {
    let mut scoring = Scoring { weights: vec![1.0; source_count], aggregate: Sum };
    let aggregates = operator != Operator::Difference;
    while let Some(option) = options.next() {
        if aggregates && is_keyword(option, "weights") && options.len() >= source_count {
            for (weight, word) in scoring.weights.iter_mut().zip(&mut options) {
                *weight = score::parse(word).ok_or(BadArgument::WeightNotAFloat)?;
            }
        } else if aggregates && is_keyword(option, "aggregate") {
            let word = options.next().ok_or(BadArgument::Syntax)?;
            scoring.aggregate =
                match_keyword(word, [("sum", Sum), ("min", Min), ("max", Max), ("count", Count)])?;
        } else if is_keyword(option, "withscores")
            && let Some(format) = &mut format
        {
            **format = ReplyFormat::SCORED;
        } else {
            return Err(BadArgument::Syntax);
        }
    }
    Ok(scoring)
}

fn sorted_result(
    operation: SetOperation<'_>,
    operator: Operator,
    members_max: usize,
) -> Result<Vec<Member<'_>>, BadArgument> {
    let mut members = operation.compute_result_members(operator, members_max)?;
    members.sort_unstable_by(|(one, score_of_one), (other, score_of_other)| {
        (score_of_one, one).partial_cmp(&(score_of_other, other)).unwrap_or(Ordering::Equal)
    });
    Ok(members)
}

pub(crate) fn build_sorted_set<'a>(
    members: impl Iterator<Item = Member<'a>>,
    keyspace: &Keyspace<'_>,
) -> OwnedCollection {
    let (result, ()) = keyspace.build(Kind::SortedSet, |editor| {
        for (name, score) in members {
            editor.set_score(name, score);
        }
    });
    result
}
