//! SINTER, SUNION, SDIFF, their STORE variants, and SINTERCARD.

use piccolo_resp::{Reply, number};
use piccolo_store::collection::{Element, Kind};

use super::algebra::{Operator, SetOperation};
use super::operands::Operands;
use crate::arguments::{limit, parse_positive};
use crate::bad_argument::BadArgument;
use crate::call::HandlerResult;
use crate::collections::reply_format::ReplyFormat;
use crate::collections::sets::INTSET_ENTRIES_MAX;
use crate::key_spec::keys_after_count;

/// SINTER, SUNION and SDIFF: `key [key ...]`. In a result of up to `INTSET_ENTRIES_MAX` members,
/// integers are in numeric order.
pub(super) fn write_result(
    operator: Operator,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let (sources, _) = operands.sources(1..operands.args.len(), &[Kind::Set])?;
    let mut members = SetOperation::new(sources).compute_result_members(operator, usize::MAX)?;
    if members.len() <= INTSET_ENTRIES_MAX {
        members.sort_by_cached_key(|(name, _)| number::parse_i64(name));
    }
    ReplyFormat::SET.write(members.iter().map(|(name, _)| Element { name, value: b"" }), reply)
}

/// SINTERSTORE, SUNIONSTORE and SDIFFSTORE: `destination key [key ...]`.
pub(super) fn store(
    operator: Operator,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let members_max = operands.stored_elements_max();
    let target = operands.destination_among(2..operands.args.len());
    let (sources, keyspace) = operands.sources(2..operands.args.len(), &[Kind::Set])?;
    let operation = SetOperation::new(sources);
    if let Some(edits) = target.and_then(|index| operation.edits(operator, index, Kind::Set)) {
        return operands.store_edits(Kind::Set, &edits, reply);
    }
    let members = operation.compute_result_members(operator, members_max)?;
    let (result, ()) = keyspace.build(Kind::Set, |editor| {
        for (name, _) in members {
            editor.add(name);
        }
    });
    operands.store(operands.args.get(1), result, reply)
}

/// SINTERCARD: `numkeys key [key ...] [LIMIT count]`.
pub(super) fn count(operands: &mut Operands<'_, '_>, reply: &mut Reply<'_>) -> HandlerResult {
    let args = operands.args;
    parse_positive(args.get(1), "numkeys")?;
    let keys = keys_after_count(&args, 1).ok_or(BadArgument::TooFewKeys)?;
    let limit = limit(args.iter().skip(keys.end))?;
    let (sources, _) = operands.sources(keys, &[Kind::Set])?;
    reply.integer(SetOperation::new(sources).intersection().take(limit).count() as i64);
    Ok(())
}
