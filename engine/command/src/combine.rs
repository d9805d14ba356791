//! Commands that read several collections or store a result at another key: set operations, SORT,
//! ZRANGESTORE, LMPOP and ZMPOP.
//!
//! Each command executes in one slot, on `Operands`. If its keys are in several slots, the
//! other sources are first fetched into that slot: see [`gathering`]. If they are large, or in a
//! transaction, a coordinator reads them in pages instead.

pub mod gathering;
pub mod packed;

pub(crate) mod algebra;
pub(crate) mod operands;
pub(crate) mod pops;
pub(crate) mod set_command;
mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::Keyspace;

use super::bad_argument::BadArgument;
use super::call::{HandlerResult, run_or_write_error, slot};
use super::events::Event;
use super::executor::Executor::{Across, Slot};
use super::lookup::find;
use super::plain_read::AtFollower;
use super::row::{Row, commands, tip};
use crate::cross_slot::CrossSlotPlan;
use algebra::Operator::{Difference, Intersection, Union};
use operands::Operands;

/// Executes a command on its operands, whether they are in this slot or were gathered.
pub(super) type Combiner = fn(&mut Operands<'_, '_>, &mut Reply<'_>) -> HandlerResult;

/// Builds the `combiner` column from a function and its arguments before the operands.
macro_rules! combiner {
    ($function:path $(, $given:expr)*) => {
        Some(|operands, reply| $function($($given,)* operands, reply))
    };
}
pub(crate) use combiner;

pub(super) const ROWS: &[Row] = commands! {
    "lmpop" -4 [WRITE MOVABLEKEYS KEY_BY_KEY] (COUNTED) List "7.0.0" slot!(pops::pop, Kind::List),
        "Pop elements from the first non-empty list",
        key_flags: &["RW access delete"], event: Event::MultiPop(Kind::List, 1),
        cross_slot: Some(CrossSlotPlan::FirstNonEmpty);
    "zmpop" -4 [WRITE MOVABLEKEYS KEY_BY_KEY] (COUNTED) SortedSet "7.0.0"
        slot!(pops::pop, Kind::SortedSet),
        "Pop members from the first non-empty sorted set",
        key_flags: &["RW access delete"], event: Event::MultiPop(Kind::SortedSet, 1),
        cross_slot: Some(CrossSlotPlan::FirstNonEmpty);
    "sinter" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the intersection of sets",
        combiner: combiner!(sets::write_result, Intersection), tips: &[tip::UNORDERED];
    "sunion" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the union of sets",
        combiner: combiner!(sets::write_result, Union), tips: &[tip::UNORDERED];
    "sdiff" -2 [READONLY] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Get the difference of sets",
        combiner: combiner!(sets::write_result, Difference), tips: &[tip::UNORDERED];
    "sintercard" -3 [READONLY MOVABLEKEYS] (COUNTED) Set "7.0.0" Slot(run_in_slot),
        "Count the members of the intersection of sets",
        combiner: combiner!(sets::count);
    "sinterstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the intersection of sets",
        combiner: combiner!(sets::store, Intersection), key_flags: &["OW update", "RO access"];
    "sunionstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the union of sets",
        combiner: combiner!(sets::store, Union), key_flags: &["OW update", "RO access"];
    "sdiffstore" -3 [WRITE DENYOOM] (1 -1 1) Set "1.0.0" Slot(run_in_slot),
        "Store the difference of sets",
        combiner: combiner!(sets::store, Difference), key_flags: &["OW update", "RO access"];
    "zinter" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the intersection of sorted sets",
        combiner: combiner!(sorted_sets::write_result, Intersection);
    "zunion" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the union of sorted sets",
        combiner: combiner!(sorted_sets::write_result, Union);
    "zdiff" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "6.2.0" Slot(run_in_slot),
        "Get the difference of sorted sets",
        combiner: combiner!(sorted_sets::write_result, Difference);
    "zintercard" -3 [READONLY MOVABLEKEYS] (COUNTED) SortedSet "7.0.0" Slot(run_in_slot),
        "Count the members of the intersection of sorted sets",
        combiner: combiner!(sorted_sets::count);
    "zinterstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "2.0.0"
        Slot(run_in_slot),
        "Store the intersection of sorted sets",
        combiner: combiner!(sorted_sets::store, Intersection),
        key_flags: &["OW update", "RO access"];
    "zunionstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "2.0.0"
        Slot(run_in_slot),
        "Store the union of sorted sets",
        combiner: combiner!(sorted_sets::store, Union), key_flags: &["OW update", "RO access"];
    "zdiffstore" -4 [WRITE DENYOOM MOVABLEKEYS] (ONE_AND_COUNTED) SortedSet "6.2.0"
        Slot(run_in_slot),
        "Store the difference of sorted sets",
        combiner: combiner!(sorted_sets::store, Difference), key_flags: &["OW update", "RO access"];
    "zrangestore" -5 [WRITE DENYOOM] (1 2 1) SortedSet "6.2.0" Slot(run_in_slot),
        "Store a range of members",
        combiner: combiner!(sorted_sets::store_range), key_flags: &["OW update", "RO access"];
    "sort" -2 [WRITE DENYOOM MOVABLEKEYS DANGEROUS MAY_TAKE_LONG] (ONE_AND_STORE) Generic "1.0.0"
        Across(run_in_slot),
        "Sort a list, set or sorted set, and get or store the result",
        combiner: combiner!(sort::sort, true), key_flags: &["RO access", "RO access", "OW update"],
        categories: "@write @slow @dangerous @set @sortedset @list",
        note: "`ALPHA` compares bytes.",
        cross_slot: Some(CrossSlotPlan::Sort);
    "sort_ro" -2 [READONLY MOVABLEKEYS DANGEROUS MAY_TAKE_LONG] (1 1 1) Generic "7.0.0"
        Across(run_in_slot),
        "Sort a list, set or sorted set, and get the result",
        combiner: combiner!(sort::sort, false), key_flags: &["RO access", "RO access"],
        categories: "@read @slow @dangerous @set @sortedset @list",
        note: "As `SORT`.",
        cross_slot: Some(CrossSlotPlan::Sort),
        at_follower: AtFollower::WithPatterns;
};

/// The handler of every command with a combiner, when its keys are in one slot.
pub(crate) fn run_in_slot(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    run_or_write_error(reply, |reply| run(Operands::new(*args, keyspace), reply));
}

/// Runs the combiner of the command that the operands' arguments call.
fn run(mut operands: Operands<'_, '_>, reply: &mut Reply<'_>) -> HandlerResult {
    let command = find(operands.args.get(0)).filter(|found| found.arity_ok(operands.args.len()));
    let combiner = command.and_then(|command| command.row().combiner);
    combiner.ok_or(BadArgument::Malformed)?(&mut operands, reply)
}

#[cfg(test)]
mod tests;
