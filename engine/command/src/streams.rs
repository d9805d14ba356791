//! The stream commands, including consumer groups.
//!
//! Only `layout` knows how a stream is stored; the other files implement the commands.

mod claim;
mod entries;
mod groups;
mod id;
mod info;
mod lag;
mod layout;
mod pending;
mod read;
mod reply_budget;
mod trim;

use super::collections::arguments::End;
use super::collections::call::slot;
use super::row::{FIRST_SUBCOMMAND_NUMBER, commands, next_number_after};
use super::spec::Command;
use super::spec::Place::{Container, Session};
use super::spec::SessionCommand::Help;

pub(super) const ROWS: &[Command] = commands! {
    "xadd" -5 [WRITE DENYOOM FAST] (1 1 1) Stream "5.0.0" slot!(entries::xadd),
        "Add an entry to a stream";
    "xlen" 2 [READONLY FAST] (1 1 1) Stream "5.0.0" slot!(entries::xlen),
        "Count the entries of a stream";
    "xrange" -4 [READONLY] (1 1 1) Stream "5.0.0" slot!(entries::xrange, End::Head),
        "Get the entries between two ids";
    "xrevrange" -4 [READONLY] (1 1 1) Stream "5.0.0" slot!(entries::xrange, End::Tail),
        "Get the entries between two ids, the newest first";
    "xdel" -3 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(entries::xdel),
        "Remove entries by their ids";
    "xtrim" -4 [WRITE] (1 1 1) Stream "5.0.0" slot!(trim::xtrim),
        "Remove the oldest entries";
    "xsetid" -3 [WRITE DENYOOM FAST] (1 1 1) Stream "5.0.0" slot!(entries::xsetid),
        "Set the last id of a stream";
    "xread" -4 [READONLY MOVABLEKEYS] (STREAMS) Stream "5.0.0" slot!(read::xread),
        "Get the entries after an id from one or more streams";
    "xreadgroup" -7 [WRITE MOVABLEKEYS] (STREAMS) Stream "5.0.0" slot!(read::xreadgroup),
        "Deliver new or pending entries to a consumer";
    "xack" -4 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(pending::xack),
        "Acknowledge pending entries";
    "xpending" -3 [READONLY] (1 1 1) Stream "5.0.0" slot!(pending::xpending),
        "List the entries that were delivered but not acknowledged";
    "xclaim" -6 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(claim::xclaim),
        "Transfer pending entries to another consumer";
    "xautoclaim" -6 [WRITE FAST] (1 1 1) Stream "6.2.0" slot!(claim::xautoclaim),
        "Find idle pending entries and transfer them to another consumer";
    "xgroup" -2 [] (0 0 0) Stream "5.0.0" Container(XGROUP),
        "A container for commands on consumer groups";
    "xinfo" -2 [] (0 0 0) Stream "5.0.0" Container(XINFO),
        "A container for stream introspection commands";
};

const XGROUP: &[Command] = commands! {
    numbers from FIRST_SUBCOMMAND_NUMBER;
    "xgroup|create" -5 [WRITE DENYOOM] (2 2 1) Stream "5.0.0" slot!(groups::create),
        "Create a consumer group";
    "xgroup|createconsumer" 5 [WRITE DENYOOM] (2 2 1) Stream "6.2.0" slot!(groups::add_consumer),
        "Add a consumer to a group";
    "xgroup|delconsumer" 5 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::remove_consumer),
        "Remove a consumer and its pending entries from a group";
    "xgroup|destroy" 4 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::destroy),
        "Remove a group";
    "xgroup|help" 2 [LOADING STALE] (0 0 0) Stream "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "xgroup|setid" -5 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::set_id),
        "Set the last delivered id of a group";
};

pub(super) const XINFO: &[Command] = commands! {
    numbers from next_number_after(XGROUP);
    "xinfo|consumers" 4 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::consumers),
        "List the consumers of a group";
    "xinfo|groups" 3 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::groups),
        "List the groups of a stream";
    "xinfo|help" 2 [LOADING STALE] (0 0 0) Stream "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "xinfo|stream" -3 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::stream),
        "Describe a stream";
};
