//! Dispatch from a command's name to its implementation, for same-slot and cross-slot keys alike.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::Keyspace;

use super::algebra::Operator::{Difference, Intersection, Union};
use super::error::{CombineError, Outcome, run_or_write_error};
use super::operands::Operands;
use super::{sets, sort, sorted_sets};
use crate::collections::arguments::is_keyword;

type Combiner = fn(&mut Operands<'_, '_>, &mut Reply<'_>) -> Outcome;

const COMBINERS: &[(&str, Combiner)] = &[
    ("sinter", |operands, reply| sets::write_result(Intersection, operands, reply)),
    ("sunion", |operands, reply| sets::write_result(Union, operands, reply)),
    ("sdiff", |operands, reply| sets::write_result(Difference, operands, reply)),
    ("sintercard", sets::count),
    ("sinterstore", |operands, reply| sets::store(Intersection, operands, reply)),
    ("sunionstore", |operands, reply| sets::store(Union, operands, reply)),
    ("sdiffstore", |operands, reply| sets::store(Difference, operands, reply)),
    ("zinter", |operands, reply| sorted_sets::write_result(Intersection, operands, reply)),
    ("zunion", |operands, reply| sorted_sets::write_result(Union, operands, reply)),
    ("zdiff", |operands, reply| sorted_sets::write_result(Difference, operands, reply)),
    ("zintercard", sorted_sets::count),
    ("zinterstore", |operands, reply| sorted_sets::store(Intersection, operands, reply)),
    ("zunionstore", |operands, reply| sorted_sets::store(Union, operands, reply)),
    ("zdiffstore", |operands, reply| sorted_sets::store(Difference, operands, reply)),
    ("zrangestore", sorted_sets::store_range),
    ("sort", sort::sort),
    ("sort_ro", sort::sort),
];

pub(super) fn find(name: &[u8]) -> Option<Combiner> {
    COMBINERS.iter().find(|(known, _)| is_keyword(name, known)).map(|(_, combiner)| *combiner)
}

/// Executes a command whose arity has been checked.
pub(super) fn run(mut operands: Operands<'_, '_>, reply: &mut Reply<'_>) -> Outcome {
    find(operands.args.get(0)).ok_or(CombineError::Malformed)?(&mut operands, reply)
}

/// The handler of all these commands when their keys are in one slot.
pub(super) fn run_in_slot(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    run_or_write_error(reply, |reply| run(Operands::new(*args, keyspace), reply));
}
