//! Refuses the commands of a pipeline that would announce the result of one that has failed.
//! Otherwise a failover could queue a job without its data, or acknowledge one without its result.
//!
//! A failure covers the unsent commands that the node has received by then, whether deferred or
//! still in the inbox. A later command may be the client's reaction to the error. A refusal is no
//! new failure, or a connection that always has input would never recover.

use std::collections::BTreeMap;

use bytes::Bytes;
use piccolo_command::pubsub::MessagingCommand;
use piccolo_command::run::{READ_ONLY_SETTING_ERROR, execabort_reason};
use piccolo_command::script::ScriptingState;
use piccolo_command::{Executor, OrderClass, SessionCommand};

use super::dispatch::Invocation;
use super::session::{ReplyMode, Session};
use crate::shard::context::Context;
use crate::shard::context::settings::PipelineOrder;
use crate::shard::features::transactions::queue::WatchList;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::failure::{Cause, Reason, passes_on};

/// The latest error of each kind that is not the application's own.
#[derive(Debug, Default)]
pub(crate) struct PipelineFailure(BTreeMap<FailureKind, Refusal>);

#[derive(Debug)]
struct Refusal {
    reply: Bytes,
    /// [`Session::received_bytes`] at the time of the error.
    received_bytes: u64,
    has_refused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum FailureKind {
    Unserved,
    /// Another shard may not have heard of the setting yet, and would still execute a removal.
    ReadOnly,
    /// The memory or the disk takes no more data.
    NoSpace,
    /// The same for an addition. Messages wait for it, but other additions do not.
    NoSpaceForAddition,
}

impl FailureKind {
    /// The kind of an error of a command in `class`, and the reply to the commands that it refuses.
    fn of(class: OrderClass, cause: Cause, error: &[u8]) -> Option<(Self, Bytes)> {
        if cause.is_unserved() {
            return Some((Self::Unserved, ClusterError::EarlierCommandFailed.reply().into()));
        }
        let is_awaited = OrderClass::Addition.waits_for().contains(&class);
        let kind = match cause {
            Cause::Refused(Reason::ReadOnly) => Self::ReadOnly,
            Cause::Refused(Reason::Memory | Reason::Disk) if is_awaited => Self::NoSpace,
            Cause::Refused(Reason::Memory | Reason::Disk) => Self::NoSpaceForAddition,
            _ => return None,
        };
        Some((kind, execabort_reason(error).unwrap_or_else(|| error.to_vec()).into()))
    }

    /// A deletion still releases its lock, and a removal or a script may still free space.
    fn refused_classes(self) -> &'static [OrderClass] {
        match self {
            Self::Unserved | Self::ReadOnly => {
                &[OrderClass::Addition, OrderClass::Removal, OrderClass::Barrier]
            }
            Self::NoSpace => &[OrderClass::Addition],
            Self::NoSpaceForAddition => &[],
        }
    }

    /// Whether it also refuses a barrier that only reads, such as EVAL_RO. After an unserved
    /// command, each of those would wait for a timeout of its own.
    fn refuses_reads(self) -> bool {
        self == Self::Unserved
    }
}

impl Session {
    /// Handles the `error` that a pending reply is about to get. Returns whether the connection
    /// must be closed after its replies.
    #[cold]
    #[must_use]
    pub(crate) fn on_error(
        &mut self,
        context: &Context,
        reply_seq: u64,
        cause: Cause,
        error: &[u8],
    ) -> bool {
        self.refuse_later_commands(context, reply_seq, cause, error);
        // Clients take READONLY as final, but connect again after a close, as when Redis stops.
        let is_stopping = context.node_state().rdb.pauses_writes()
            && self.native.is_none()
            && (cause == Cause::Refused(Reason::ReadOnly)
                || passes_on(error, READ_ONLY_SETTING_ERROR));
        if is_stopping {
            self.mute_replies_from(reply_seq);
        }
        is_stopping
    }

    fn mute_replies_from(&mut self, mut reply_seq: u64) {
        self.reply_mode = ReplyMode::Off;
        while let Some(pending) = self.replies.pending(reply_seq) {
            pending.is_muted_by_client = true;
            reply_seq += 1;
        }
    }

    fn refuse_later_commands(
        &mut self,
        context: &Context,
        reply_seq: u64,
        cause: Cause,
        error: &[u8],
    ) {
        let Some(class) = self.replies.class_of(reply_seq) else { return };
        let Some((kind, refusal)) = FailureKind::of(class, cause, error) else { return };
        let classes = kind.refused_classes();
        self.replies.refuse_deferred_after(reply_seq, classes, kind.refuses_reads(), &refusal);
        if kind == FailureKind::Unserved {
            self.replies.refuse_overdue_after(reply_seq, context.now.moment, &refusal);
        }
        self.cover_inbox(kind, refusal);
    }

    /// Handles an error with which this shard answers a command instead of sending it to a slot.
    #[cold]
    pub(super) fn on_immediate_error(&mut self, cause: Cause, error: &[u8]) {
        let failure = FailureKind::of(OrderClass::Barrier, cause, error);
        if let Some((kind, refusal)) = failure {
            self.cover_inbox(kind, refusal);
        }
    }

    fn cover_inbox(&mut self, kind: FailureKind, reply: Bytes) {
        if self.native.is_none() && self.pipeline_order != PipelineOrder::Slot {
            let refusal =
                Refusal { reply, received_bytes: self.received_bytes, has_refused: false };
            self.failure.get_or_insert_default().0.insert(kind, refusal);
        }
    }

    /// The error for the next command of the inbox, if a failure covers it. A refused EXEC discards
    /// its transaction.
    pub(super) fn refuse_after_failure(
        &mut self,
        context: &Context,
        scripts: &ScriptingState,
        call: &Invocation<'_>,
    ) -> Option<Bytes> {
        let (mut failure, class) = (self.failure.take()?, self.class_of_unsent(call));
        let is_message = class == OrderClass::Addition && call.command.messaging().is_some();
        let may_free_space = match class {
            OrderClass::Addition | OrderClass::Acquire => false,
            OrderClass::Plain => call.command.keys.first == 0 && self.transaction.is_none(),
            _ => true,
        };
        // One Redis continues after OOM, and so does a single-slot database. A node without peers
        // does once the pipeline may have freed space, and any node does once it has also refused
        // the message that announces an addition.
        let is_spread = context.locator.database_slot(self.database).is_none();
        let has_peers = !context.members.peers.is_empty();
        failure.0.retain(|kind, refusal| {
            call.following_input.len() as u64 >= self.received_bytes - refusal.received_bytes
                && match kind {
                    FailureKind::Unserved => true,
                    FailureKind::ReadOnly => is_spread && (has_peers || context.shards > 1),
                    FailureKind::NoSpace => is_spread && (has_peers || !may_free_space),
                    FailureKind::NoSpaceForAddition => {
                        is_spread && (has_peers && !refusal.has_refused || !may_free_space)
                    }
                }
        });
        let may_write = !self.only_reads(call, (scripts, context.now.moment));
        let refusal = failure.0.iter_mut().find(|(kind, _)| {
            is_message
                || kind.refused_classes().contains(&class) && (may_write || kind.refuses_reads())
        });
        let reply = refusal.map(|(_, refusal)| {
            refusal.has_refused = true;
            refusal.reply.clone()
        });
        self.failure = Some(failure).filter(|it| !it.0.is_empty());
        if reply.is_some() {
            if self.transaction.take().is_some() {
                self.watched = WatchList::default();
            }
            self.has_looked_up_script = false;
        }
        reply
    }

    /// Commands that only change the connection, such as SELECT, are plain even in strict mode.
    /// Additions keep their class too.
    fn class_of_unsent(&self, Invocation { command, args, .. }: &Invocation<'_>) -> OrderClass {
        match (command.executor, &self.transaction) {
            (Executor::Session(SessionCommand::Exec), Some(it)) if !it.has_queueing_error => {
                OrderClass::Barrier
            }
            (Executor::Session(_), _) | (_, Some(_)) => OrderClass::Plain,
            (Executor::Messaging(MessagingCommand::Publish(_)), _) => OrderClass::Addition,
            _ => match command.pipelining(args).class {
                class if class == OrderClass::Addition || !command.is_write() => class,
                _ => self.pipelining(command, args).class,
            },
        }
    }
}
