//! Polls of watchers, which every shard of the node answers.

use piccolo_schema::watch::Poll;

use super::state::PendingFormat;
use crate::shard::clients::Clients;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::slots::Slots;
use crate::shard::task::ReplyFormat;
use crate::shard::transport::ConnectionId;

impl Clients {
    /// Sends a poll to every shard. Returns false if it must wait for the previous poll.
    pub(super) fn handle_poll(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        poll: &Poll,
    ) -> bool {
        let Some(request_ids) =
            self.begin_broadcast(&mut env.context, connection_id, ReplyFormat::Frames)
        else {
            return false;
        };
        self.push_pending_native(connection_id, 0, PendingFormat::Frame);
        for (shard, request_id) in (0..).zip(request_ids) {
            if shard == env.context.index {
                self.on_shard_answer(request_id, &slots.answer_poll(&env.context, poll));
            } else {
                env.mesh
                    .batch_for(shard)
                    .shard_requests
                    .push((request_id, ShardRequest::Poll(poll.clone())));
            }
        }
        true
    }
}
