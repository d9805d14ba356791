//! Tasks: `async` functions that build one reply from the answers of several slots or shards.
//!
//! A task never blocks. Its shard [resumes](Task::resume) it with each event, and sends the
//! requests that it has made, until it returns its reply. [`coroutine`] has the operations with
//! which a task waits. A single command on one slot needs no task.

mod broadcast;
mod coordinator;
mod coroutine;
mod cross_slot;
mod cursor;
mod empty_slots;
mod exec;
mod gather;
mod keyspace_info;
pub(crate) mod libraries;
pub(crate) mod migrate;
mod per_slot;
mod script_texts;
mod slot_query;
mod split;
mod sweep;
mod transaction;

pub(crate) use broadcast::{AnswerMergeFormat, broadcast_task};
pub(crate) use coordinator::resolution::Unresolved;
pub(crate) use coordinator::{
    AttemptIds, Coordinator, is_single_slot_command, only_slot, shared_slot,
};
pub(crate) use coroutine::{Event, OnDisconnect, Progress, ReadKeys, ShardCall, Task};
pub(crate) use cross_slot::cross_slot_task;
pub(crate) use empty_slots::EmptySlotSearch;
pub(crate) use exec::{Exec, QueueIndexAndReply, multi_key_task, with_args};
pub(crate) use keyspace_info::{KEY_COUNT_LEADER_TIMEOUT, KeyCounts, KeyspaceInfo};
pub(crate) use per_slot::PerSlot;
pub(crate) use script_texts::{ScriptSourceOperation, fetch_script_task};
pub(crate) use slot_query::{SlotQuery, SlotQueryKind};
pub(crate) use split::Split;
pub(crate) use sweep::{Sweep, SweepKind, SweepSettings};
pub(crate) use transaction::{
    QueuedCommand, TRANSACTION_BYTES_MAX, Transaction, WATCHED_KEY_OVERHEAD_BYTES, WatchList,
    WatchedKey, watch_task,
};
