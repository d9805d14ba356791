//! Every way in which a command other than a script runs, and the choice between them.
//!
//! A client's command gets a [`CommandPlan`]. Each command that a coordinator runs gets a
//! [`CallPlan`], whether it is alone, queued by MULTI or called by a script.

use piccolo_command::combine::gathering::CrossSlotStrategy;
use piccolo_command::cross_slot::{CrossSlotPlan, SetCommand, sorts_across_slots};
use piccolo_command::{Command, Executor, Merge, Sweep};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use super::dispatch::are_available;
use crate::shard::clients::dispatch::moved::{differ, hash_slots};
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::context::settings::Atomicity;

/// How a client's command runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CommandPlan {
    /// As one request to this slot.
    InSlot(Slot),
    /// Atomically across slots, with locks.
    Coordinator,
    /// As requests to several slots, without locks.
    Task(TaskPlan),
}

/// How a command is split into requests that need no locks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TaskPlan {
    /// It covers all slots, as KEYS does.
    Sweep(Sweep),
    /// Each slot runs it for its own keys, as with MGET.
    Split(Merge),
    /// Its sources are sent to one slot, as with SUNION. Large ones need a [`PagedPlan`].
    Gather,
    /// It pops from one key after another, as LMPOP does.
    KeyByKey,
    /// It cannot be split, and fails with `CROSSSLOT`.
    Refuse,
}

/// How a coordinator runs a command.
pub(super) enum CallPlan {
    /// As one step in this slot.
    InSlot(Slot),
    /// The requests of this task become steps.
    Task(TaskPlan),
    /// It reads its sources in pages.
    Paged(PagedPlan),
    /// The same after gathering has given up, and has counted the hits and misses.
    PagedAfterGathering(PagedPlan),
    /// By the steps that its row in the command table names, as with RENAME.
    CrossSlot(CrossSlotPlan),
}

/// How a coordinator combines collections of any size.
pub(super) enum PagedPlan {
    Sets(SetCommand),
    Sort,
    /// ZRANGESTORE, or a geo search.
    Selection,
}

/// `slot` is that of all keys that the command names, if they share one.
#[inline]
pub(crate) fn plan_command(
    context: &Context,
    command: &Command,
    args: &Args<'_>,
    database: Database,
    slot: Option<Slot>,
    listener_kind: ListenerKind,
) -> CommandPlan {
    match slot {
        Some(_)
            if sorts_across_slots(&context.locator, command, args, database)
                && are_available(listener_kind) =>
        {
            CommandPlan::Coordinator
        }
        Some(slot) => CommandPlan::InSlot(slot),
        None if needs_coordinator(context, command, args, listener_kind) => {
            CommandPlan::Coordinator
        }
        None => CommandPlan::Task(TaskPlan::of(command)),
    }
}

/// A command `is_alone` outside MULTI and scripts.
pub(super) fn plan_call(
    context: &Context,
    command: &Command,
    args: &Args<'_>,
    database: Database,
    is_alone: bool,
) -> CallPlan {
    if sorts_across_slots(&context.locator, command, args, database) {
        return CallPlan::Paged(PagedPlan::Sort);
    }
    if let Some(slot) = command.swap_slot(&context.locator, database, args) {
        return CallPlan::InSlot(slot);
    }
    let mut slots = command.keys(args).map(|at| context.locator.slot(database, args.get(at)));
    if let Some(slot) = slots.next().filter(|slot| slots.all(|other| other == *slot)) {
        return CallPlan::InSlot(slot);
    }
    match (TaskPlan::of(command), command.cross_slot()) {
        (task @ (TaskPlan::Sweep(_) | TaskPlan::Split(_)), _) => CallPlan::Task(task),
        // SORT needs pages only for a large source, which the last arms decide.
        (_, Some(plan)) if plan != CrossSlotPlan::Sort => CallPlan::CrossSlot(plan),
        (TaskPlan::Gather, _) => {
            // A forwarded command does not say which plan its client's shard has chosen.
            let has_gathered =
                is_alone && !needs_coordinator(context, command, args, ListenerKind::Client);
            let plan = PagedPlan::of(command, args);
            if has_gathered {
                return CallPlan::PagedAfterGathering(plan);
            }
            match plan {
                PagedPlan::Sets(_) => CallPlan::Paged(plan),
                // The slot of the only source may be able to compute the result.
                PagedPlan::Sort => CallPlan::CrossSlot(CrossSlotPlan::Sort),
                PagedPlan::Selection => CallPlan::Task(TaskPlan::Gather),
            }
        }
        (task, _) => CallPlan::Task(task),
    }
}

impl TaskPlan {
    #[inline]
    pub(crate) fn of(command: &Command) -> Self {
        match command.executor {
            Executor::Sweep(sweep) => Self::Sweep(sweep),
            Executor::Split(_, merge) => Self::Split(merge),
            _ => match CrossSlotStrategy::of(command) {
                Some(CrossSlotStrategy::Gathered) => Self::Gather,
                Some(CrossSlotStrategy::KeyByKey) => Self::KeyByKey,
                None => Self::Refuse,
            },
        }
    }
}

impl PagedPlan {
    /// The plan for a command whose task is [`TaskPlan::Gather`].
    pub(super) fn of(command: &Command, args: &Args<'_>) -> Self {
        match SetCommand::parse(command, args) {
            Some(set) => Self::Sets(set),
            None if command.cross_slot() == Some(CrossSlotPlan::Sort) => Self::Sort,
            None => Self::Selection,
        }
    }
}

/// Whether a client's command on several slots starts with a coordinator.
fn needs_coordinator(
    context: &Context,
    command: &Command,
    args: &Args<'_>,
    listener_kind: ListenerKind,
) -> bool {
    // Without a routing error, the keys share a hash slot, for which the client expects atomicity.
    if listener_kind == ListenerKind::Cluster {
        return command.keys(args).next().is_some();
    }
    let has_keys =
        matches!(command.executor, Executor::Slot(_) | Executor::Split(..) | Executor::Across(_));
    // Both ports must agree on gathering, because `plan_call` does not know the port.
    let combines_in_one_hash_slot =
        || matches!(TaskPlan::of(command), TaskPlan::Gather) && !differ(hash_slots(command, args));
    let is_atomic = command.is_atomic_across_slots()
        || has_keys && context.settings.atomicity == Atomicity::All
        || combines_in_one_hash_slot();
    is_atomic && are_available(listener_kind)
}
