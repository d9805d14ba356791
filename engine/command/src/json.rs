//! The `JSON.*` commands, with the replies of Redis 8.8.
//!
//! A path that starts with `$` gets one result for each match. Any other is a *legacy* path, which
//! gets a single result or an error.

mod arguments;
mod arrays;
mod delete;
mod each_match;
mod get;
mod inspect;
pub(crate) mod pointer;
mod precision;
pub(crate) mod reply;
mod scalars;
mod set;
mod set_many;
pub(crate) mod stored;

use piccolo_store::collection::CollectionError;

use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult, slot};
use crate::cross_slot::CrossSlotPlan;
use crate::events::Event;
use crate::executor::Executor::{Container, Session, Split};
use crate::order::Order;
use crate::row::{Row, commands};
use crate::spec::Merge;
use crate::spec::SessionCommand::Help;

/// Redis declares no kind of access for these keys, and only the first key of JSON.MGET. The rows
/// are complete, because permissions, locks and tracking depend on them.
pub(super) const ROWS: &[Row] = commands! {
    "json.get" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, get::get),
        "Get the values at paths of a document";
    "json.mget" -3 [READONLY] (1 -2 1) Json "1.0.0" Split(get::get_many, Merge::Values),
        "Get the values at one path of several documents";
    "json.set" -4 [WRITE DENYOOM] (1 1 1) Json "1.0.0" slot!(run, set::set),
        "Create a document, or set the values at a path",
        key_flags: &["RW update"], order: Order::ACQUIRE_IF_NX,
        note: "See [JSON documents](../applications/json.md).";
    "json.mset" -4 [WRITE DENYOOM] (1 -1 3) Json "2.6.0" slot!(run, set_many::set_many),
        "Set values in several documents",
        key_flags: &["RW update"], order: Order::WRITE, event: Event::ByHandler,
        cross_slot: Some(CrossSlotPlan::AllOrNothing);
    "json.merge" -4 [WRITE DENYOOM] (1 1 1) Json "2.6.0" slot!(run, set::merge),
        "Apply a merge patch to the values at a path",
        key_flags: &["RW update"], order: Order::WRITE;
    "json.del" -2 [WRITE] (1 1 1) Json "1.0.0" slot!(run, delete::delete),
        "Delete the values at a path",
        key_flags: &["RW delete"], order: Order::DELETION, event: Event::ByHandler;
    "json.forget" -2 [WRITE] (1 1 1) Json "1.0.0" slot!(run, delete::delete),
        "Delete the values at a path",
        key_flags: &["RW delete"], order: Order::DELETION, event: Event::ByHandler;
    "json.clear" -2 [WRITE] (1 1 1) Json "2.0.0" slot!(run, delete::clear),
        "Empty arrays and objects, and set numbers to 0",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "json.type" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::value_type),
        "Get the types of the values at a path";
    "json.resp" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::resp),
        "Get the values at a path as RESP";
    "json.toggle" 3 [WRITE] (1 1 1) Json "2.0.0" slot!(run, scalars::toggle),
        "Negate booleans";
    "json.numincrby" 4 [WRITE] (1 1 1) Json "1.0.0" slot!(run, scalars::add),
        "Add to numbers";
    "json.nummultby" 4 [WRITE] (1 1 1) Json "1.0.0" slot!(run, scalars::multiply),
        "Multiply numbers";
    "json.numpowby" 4 [WRITE] (1 1 1) Json "1.0.0" slot!(run, scalars::raise),
        "Raise numbers to a power";
    "json.strappend" -3 [WRITE DENYOOM] (1 1 1) Json "1.0.0" slot!(run, scalars::append),
        "Append to strings",
        key_flags: &["RW insert"];
    "json.strlen" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::string_len),
        "Get the lengths of strings";
    "json.arrappend" -3 [WRITE DENYOOM] (1 1 1) Json "1.0.0" slot!(run, arrays::append),
        "Append values to arrays",
        key_flags: &["RW insert"], order: Order::ADDITION.returning_data();
    "json.arrinsert" -5 [WRITE DENYOOM] (1 1 1) Json "1.0.0" slot!(run, arrays::insert),
        "Insert values into arrays",
        key_flags: &["RW insert"], order: Order::ADDITION.returning_data();
    "json.arrpop" -2 [WRITE] (1 1 1) Json "1.0.0" slot!(run, arrays::pop),
        "Remove and return an element of arrays",
        key_flags: &["RW access delete"];
    "json.arrtrim" 5 [WRITE] (1 1 1) Json "1.0.0" slot!(run, arrays::trim),
        "Keep only a range of arrays",
        key_flags: &["RW delete"], order: Order::TRIM.returning_data();
    "json.arrindex" -4 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::array_index),
        "Find a value in arrays";
    "json.arrlen" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::array_len),
        "Get the lengths of arrays";
    "json.objkeys" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::object_names),
        "Get the names of the members of objects";
    "json.objlen" -2 [READONLY] (1 1 1) Json "1.0.0" slot!(run, inspect::object_len),
        "Count the members of objects";
    "json.debug" -2 [] (0 0 0) Json "1.0.0" Container(&[]),
        "A container for commands that inspect documents",
        subcommands: DEBUG, categories: "@read @json",
        help: &["MEMORY <key> [<path>]", "    Return the sizes of the values at a path."];
};

const DEBUG: &[Row] = commands! {
    "json.debug|help" -2 [LOADING STALE UNLISTED] (0 0 0) Json "1.0.0" Session(Help),
        "Show helpful text about the subcommands",
        categories: "@read @json";
    "json.debug|memory" -3 [READONLY] (2 2 1) Json "1.0.0" slot!(run, inspect::memory),
        "Get the sizes of the values at a path",
        note: "The length of the compact text.";
};

/// Runs a handler. For a key of another type, these commands have an error of their own.
#[inline]
fn run(
    call: &mut Call<'_, '_, '_>,
    handler: fn(&mut Call<'_, '_, '_>) -> HandlerResult,
) -> HandlerResult {
    handler(call).map_err(|error| match error {
        BadArgument::Collection(CollectionError::WrongType) => BadJson::NotADocument.into(),
        other => other,
    })
}

#[cfg(test)]
mod tests;
