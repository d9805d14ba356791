//! The sender's part in the promise of `UNKNOWN`: a client gets that error only once its write
//! cannot start any more. `docs/internals/unknown-outcomes.md` has the rules.

use piccolo_schema::database::Database;
use piccolo_schema::link::Validity;
use piccolo_schema::shard_message::ShardMessage;

use super::Forwarder;
use super::requests::{PARKED_RETRY_DELAY, PendingRequest};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::SlotWorkRequest;
use crate::shard::protocol::Kind;
use crate::shard::protocol::failure::{Cause, Failure, is_script};
use crate::shard::replicas::routes::Routes;

impl PendingRequest {
    /// The term and the time within which the peer that gets this write may start it.
    #[inline]
    pub(super) fn limit_start(&mut self, routes: &Routes, env: &ShardEnv) -> Option<Validity> {
        let now = env.context.now.moment;
        // A request without any time left is refused whenever it arrives.
        let may_start = self.write && !self.is_cancellation() && now < self.head.deadline;
        let (node, _) = self.sent_on_link().filter(|_| may_start)?;
        let (deadline, drift_micros) = env.peers.clock_of(node)?.convert(now, self.head.deadline);
        self.drift_micros = drift_micros;
        Some(Validity { term: routes.get(self.head.slot).term, deadline })
    }

    /// Whether it has replaced a write, whose client gets `UNKNOWN` at its reply or its timeout.
    #[inline]
    pub(super) fn is_cancellation(&self) -> bool {
        self.head.kind == Kind::Cancellation
    }

    /// Whether it has a client's command, or a part of one, that no lock precedes. The tasks of
    /// pipelines send steps, and the other tasks without a client do the node's own work.
    #[cold]
    pub(super) fn starts_command(&self) -> bool {
        (self.head.kind == Kind::Step || !self.reply_to.connection_id.is_internal())
            && SlotWorkRequest { head: self.head, body: &self.body }.uses_unlocked_keys()
    }

    /// The failure for an `error` that a leader has sent as the command's reply.
    #[cold]
    pub(super) fn failure_in(&self, error: &[u8]) -> Failure {
        if self.is_cancellation() {
            return ClusterError::OutcomeUnknown.into();
        }
        let cause = Cause::decode(error);
        let is_from_script =
            cause != Cause::Command && is_script(self.head.kind.into(), &self.body);
        Failure {
            cause: if is_from_script { Cause::Command } else { cause },
            reply: error.to_vec(),
        }
    }

    fn may_start_after_a_read(&self) -> bool {
        self.write
            && self.incoming_reply.is_none()
            && SlotWorkRequest { head: self.head, body: &self.body }.uses_unlocked_keys()
    }
}

impl Forwarder {
    /// Replaces a write whose link has broken by its cancellation, which goes to whichever node
    /// leads the slot. Returns false if the request can fail at once.
    pub(super) fn cancel_lost_write(&mut self, context: &Context, id: u64) -> bool {
        if let Some(write) =
            self.requests.get_mut(id).filter(|request| request.may_start_after_a_read())
        {
            (write.head.kind, write.head.database) = (Kind::Cancellation, Database::FIRST);
            self.requests.replace_body(id, ShardMessage::CancelRequest(id).encode().into());
        }
        self.retry_if_cancellation(context, id)
    }

    /// Sends a cancellation again, since one that has failed says nothing about its write.
    pub(super) fn retry_if_cancellation(&mut self, context: &Context, id: u64) -> bool {
        let is_cancellation = self.requests.get(id).is_some_and(PendingRequest::is_cancellation);
        if is_cancellation && let Some(id) = self.requests.assign_new_request_id(id) {
            self.requests.park(id, context.now.moment + PARKED_RETRY_DELAY);
        }
        is_cancellation
    }
}
