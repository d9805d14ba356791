//! The stream commands, including consumer groups.
//!
//! Only `layout` knows how a stream is stored; the other files implement the commands.

mod claim;
mod delete;
pub(crate) mod dump;
mod entries;
mod groups;
mod id;
mod idempotence;
mod idle;
mod info;
mod lag;
mod layout;
mod nack;
mod pending;
mod read;
mod references;
mod reply_budget;
mod seen;
mod trim;
mod waiting;

pub(crate) use seen::SkippedReads;
pub(crate) use waiting::{
    claimable_count, has_entries_after, parse_blocking, undelivered_count, write_last_id,
};

use super::arguments::End;
use super::blocking::Syntax;
use super::call::slot;
use super::events::Event;
use super::executor::Executor::{Container, Session};
use super::help;
use super::order::Order;
use super::row::{Row, commands, tip};
use super::spec::SessionCommand::Help;
use crate::cross_slot::CrossSlotPlan;

pub(super) const ROWS: &[Row] = commands! {
    "xadd" -5 [WRITE DENYOOM FAST] (1 1 1) Stream "5.0.0" slot!(entries::xadd),
        "Add an entry to a stream",
        key_flags: &["RW update"], tips: &[tip::NONDETERMINISTIC],
        event: Event::NewKey,
        note: "See [streams](../applications/data-types.md#streams).",
        order: Order::ADDITION;
    "xlen" 2 [READONLY FAST] (1 1 1) Stream "5.0.0" slot!(entries::xlen),
        "Count the entries of a stream",
        key_flags: &["RO"];
    "xrange" -4 [READONLY] (1 1 1) Stream "5.0.0" slot!(entries::xrange, End::Head),
        "Get the entries between two ids";
    "xrevrange" -4 [READONLY] (1 1 1) Stream "5.0.0" slot!(entries::xrange, End::Tail),
        "Get the entries between two ids, the newest first";
    "xdel" -3 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(entries::xdel),
        "Remove entries by their ids",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "xdelex" -5 [WRITE FAST] (1 1 1) Stream "8.2.0" slot!(delete::xdelex),
        "Remove entries, optionally with their pending entries or only if they are acknowledged",
        key_flags: &["RW delete"],
        event: Event::ByHandler, order: Order::REMOVAL;
    "xcfgset" -2 [WRITE FAST] (1 1 1) Stream "8.6.0" slot!(idempotence::xcfgset),
        "Set how many idempotent ids a stream keeps, and for how long",
        key_flags: &["RW update"],
        event: Event::ByHandler;
    "xtrim" -4 [WRITE] (1 1 1) Stream "5.0.0" slot!(trim::xtrim),
        "Remove the oldest entries",
        key_flags: &["RW delete"], tips: &[tip::NONDETERMINISTIC],
        note: "`~` may keep another number of entries.",
        order: Order::TRIM;
    "xsetid" -3 [WRITE DENYOOM FAST] (1 1 1) Stream "5.0.0" slot!(entries::xsetid),
        "Set the last id of a stream",
        key_flags: &["RW update"];
    "xread" -4 [READONLY BLOCKING MOVABLEKEYS] (STREAMS) Stream "5.0.0" slot!(read::xread),
        "Get the entries after an id from one or more streams",
        blocks: Some(Syntax::StreamRead),
        cross_slot: Some(CrossSlotPlan::ReadStreams);
    "xreadgroup" -7 [WRITE BLOCKING MOVABLEKEYS] (STREAMS) Stream "5.0.0" slot!(read::xreadgroup),
        "Deliver new or pending entries to a consumer",
        key_flags: &["RO access"],
        blocks: Some(Syntax::StreamRead), event: Event::ByHandler, keymiss: true,
        note: "If the stream is deleted or replaced during `BLOCK`, the error is that of \
            Redis 7.2: `NOGROUP` or `WRONGTYPE`.",
        cross_slot: Some(CrossSlotPlan::ReadStreams);
    "xack" -4 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(pending::xack),
        "Acknowledge pending entries",
        key_flags: &["RW update"], event: Event::ByHandler, keymiss: true, order: Order::REMOVAL;
    "xackdel" -6 [WRITE FAST] (1 1 1) Stream "8.2.0" slot!(delete::xackdel),
        "Acknowledge pending entries and remove them from the stream",
        key_flags: &["RW update delete"],
        event: Event::ByHandler, keymiss: true, order: Order::REMOVAL;
    "xnack" -7 [WRITE FAST] (1 1 1) Stream "8.8.0" slot!(nack::xnack),
        "Release pending entries, so that any consumer can claim them at once",
        key_flags: &["RW update"],
        event: Event::ByHandler;
    "xpending" -3 [READONLY] (1 1 1) Stream "5.0.0" slot!(pending::xpending),
        "List the entries that were delivered but not acknowledged",
        tips: &[tip::NONDETERMINISTIC];
    "xclaim" -6 [WRITE FAST] (1 1 1) Stream "5.0.0" slot!(claim::xclaim),
        "Transfer pending entries to another consumer",
        key_flags: &["RW update"], tips: &[tip::NONDETERMINISTIC],
        event: Event::ByHandler, keymiss: true;
    "xautoclaim" -6 [WRITE FAST] (1 1 1) Stream "6.2.0" slot!(claim::xautoclaim),
        "Find idle pending entries and transfer them to another consumer",
        key_flags: &["RW delete"], tips: &[tip::NONDETERMINISTIC], event: Event::ByHandler;
    "xgroup" -2 [] (0 0 0) Stream "5.0.0" Container(&[]),
        "A container for commands on consumer groups",
        subcommands: XGROUP, help: help::XGROUP;
    "xinfo" -2 [] (0 0 0) Stream "5.0.0" Container(&[]),
        "A container for stream introspection commands",
        subcommands: XINFO, help: help::XINFO;
};

const XGROUP: &[Row] = commands! {
    "xgroup|create" -5 [WRITE DENYOOM] (2 2 1) Stream "5.0.0" slot!(groups::create),
        "Create a consumer group",
        key_flags: &["RW insert"], event: Event::Edit("xgroup-create");
    "xgroup|createconsumer" 5 [WRITE DENYOOM] (2 2 1) Stream "6.2.0" slot!(groups::add_consumer),
        "Add a consumer to a group",
        key_flags: &["RW insert"], event: Event::Edit("xgroup-createconsumer");
    "xgroup|delconsumer" 5 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::remove_consumer),
        "Remove a consumer and its pending entries from a group",
        key_flags: &["RW delete"], event: Event::Edit("xgroup-delconsumer");
    "xgroup|destroy" 4 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::destroy),
        "Remove a group",
        key_flags: &["RW delete"], event: Event::Edit("xgroup-destroy");
    "xgroup|help" 2 [LOADING STALE UNLISTED] (0 0 0) Stream "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "xgroup|setid" -5 [WRITE] (2 2 1) Stream "5.0.0" slot!(groups::set_id),
        "Set the last delivered id of a group",
        key_flags: &["RW update"], event: Event::Edit("xgroup-setid");
};

const XINFO: &[Row] = commands! {
    "xinfo|consumers" 4 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::consumers),
        "List the consumers of a group",
        tips: &[tip::NONDETERMINISTIC];
    "xinfo|groups" 3 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::groups),
        "List the groups of a stream";
    "xinfo|help" 2 [LOADING STALE UNLISTED] (0 0 0) Stream "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "xinfo|stream" -3 [READONLY] (2 2 1) Stream "5.0.0" slot!(info::stream),
        "Describe a stream",
        note: "`radix-tree-keys` and `radix-tree-nodes` are derived from the length.";
};
