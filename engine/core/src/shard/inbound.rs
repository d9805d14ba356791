//! Dispatches messages from other nodes and sibling shards to the part that handles them.

use piccolo_schema::arena::Arena;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link;
use piccolo_schema::link::Item;
use piccolo_schema::slot_message::{DiskInfo, SlotMessage};

use crate::shard::clients::Clients;
use crate::shard::clients::batch::BATCH_COMMANDS_MAX;
use crate::shard::env::ShardEnv;
use crate::shard::maintenance::{Maintenance, route_digests};
use crate::shard::mesh::batch::{MeshBatch, MeshMessages};
use crate::shard::mesh::work::{Requester, RequestingShard, ReturnAddress, SlotWorkRequest};
use crate::shard::peers::link::LinkRemoteEnd;
use crate::shard::peers::unauthenticated::UNAUTHENTICATED_FRAME_BYTES_MAX;
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::Answer;
use crate::shard::server_commands::ServerCommands;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;

/// Replication messages that are prefetched together. Each needs about a kilobyte of the L1 cache.
const BUFFERED_MESSAGES_MAX: usize = 32;

/// The parts that handle inbound messages, borrowed for one call.
pub(super) struct InboundHandler<'a> {
    pub(super) server_commands: &'a mut ServerCommands,
    pub(super) clients: &'a mut Clients,
    pub(super) maintenance: &'a mut Maintenance,
    pub(super) slots: &'a mut Slots,
    pub(super) env: &'a mut ShardEnv,
    pub(super) buffers: &'a mut InboundBuffers,
}

/// Reusable buffers for replication messages from other nodes.
#[derive(Debug, Default)]
pub(super) struct InboundBuffers {
    /// The messages of one frame, collected so that their memory is prefetched together.
    messages: Vec<(NodeId, SlotMessage, DiskInfo)>,
    /// The records in those messages.
    change_record_arena: Arena,
}

impl InboundHandler<'_> {
    /// Buffers bytes from a link and handles every complete frame. A protocol error closes the
    /// link.
    pub(super) fn read_link(&mut self, connection_id: ConnectionId, bytes: &[u8]) {
        let ShardEnv { peers, context, .. } = self.env;
        let Some(mut inbox) = peers.on_received(context, connection_id, bytes) else { return };
        match self.read_frames(connection_id, &mut inbox) {
            Ok(()) => self.env.peers.end_read(connection_id, inbox, self.env.context.now.moment),
            Err(why) => self.env.peers.close_on_fault(&mut self.env.context, connection_id, &why),
        }
    }

    /// Handles and consumes every complete frame, and reserves space for an incomplete one. An
    /// error is the reason to close the link.
    fn read_frames(
        &mut self,
        connection_id: ConnectionId,
        inbox: &mut Inbox,
    ) -> Result<(), String> {
        while let Some(bytes) = frame_bytes(inbox.unread()).map_err(|error| error.to_string())? {
            if bytes > UNAUTHENTICATED_FRAME_BYTES_MAX
                && self.env.peers.link_remote_end(connection_id)
                    == Some(LinkRemoteEnd::Unauthenticated)
            {
                return Err(format!("a frame of {bytes} bytes is too long for a handshake"));
            }
            if inbox.len() < bytes {
                inbox.reserve_frame(bytes);
                break;
            }
            if inbox.has_long_command()
                && let Some(buffer) = inbox.share_buffer()
            {
                self.env.shared_command_buffers.open(buffer.clone());
                self.buffers.change_record_arena.source = Some(buffer);
            }
            let read = self.read_frame(connection_id, &inbox.unread()[..bytes]);
            inbox.consume(bytes);
            if self.buffers.change_record_arena.source.take().is_some() {
                self.env.shared_command_buffers.close(0);
                inbox.unshare_buffer();
            }
            read?;
        }
        Ok(())
    }

    /// Handles a frame's items in order, up to the first error. Consecutive replication messages
    /// are delivered together.
    fn read_frame(&mut self, connection_id: ConnectionId, frame: &[u8]) -> Result<(), String> {
        if let Some(reading) = link::clock::read(frame) {
            self.env.peers.on_clock(connection_id, reading, self.env.context.now.moment);
            return Ok(());
        }
        let (mut records, mut result) =
            (std::mem::take(&mut self.buffers.change_record_arena), Ok(()));
        let read = link::read(frame, &mut records, |item| {
            let buffered_max =
                if matches!(item, Item::Slot(..)) { BUFFERED_MESSAGES_MAX } else { 1 };
            if self.buffers.messages.len() >= buffered_max {
                self.deliver_messages();
            }
            if result.is_ok() {
                result = self.handle_link_frame_item(connection_id, item);
            }
        });
        self.buffers.change_record_arena = records;
        self.deliver_messages();
        result.and(read.map_err(|error| error.to_string()))
    }

    /// Handles one item, or passes it to the sibling that owns its slot. Replication messages are
    /// only buffered. Any item that does not fit the link's state goes to the handshake.
    fn handle_link_frame_item(
        &mut self,
        connection_id: ConnectionId,
        item: Item<'_>,
    ) -> Result<(), String> {
        let Self { clients: Clients { forwarder, connections, .. }, slots, env, .. } = self;
        let Some(remote) = env.peers.link_remote_end(connection_id) else { return Ok(()) };
        match (remote, item) {
            (LinkRemoteEnd::Requester(_), Item::Coming(slot, body)) => {
                if slots.partition.sibling_shard_of(slot).is_none() {
                    slots.start_prefetch_for_request(&env.context, slot, body);
                }
            }
            (
                LinkRemoteEnd::Requester(source),
                Item::Request { request, validity, is_follower_read },
            ) => {
                slots.finish_prefetch();
                let mut work =
                    SlotWorkRequest::from_request(&request, source, env.context.now.moment);
                work.head.limit_to(validity);
                if work.head.is_overdue_peer_write(env.context.now.moment) {
                    env.peers.resend_clock(connection_id);
                }
                if is_follower_read {
                    work.head.kind = Kind::FollowerRead;
                }
                env.peers.assert_readable(work.head.kind, work.body);
                let (shard, address) =
                    (env.context.index, ReturnAddress::Link(connection_id, request.id));
                match slots.partition.sibling_shard_of(request.slot) {
                    None => slots.serve(env, &work, Requester { shard, address }),
                    Some(sibling) => {
                        let batch = env.mesh.batch_for(sibling);
                        match env.shared_command_buffers.lend(work.body) {
                            Some(body) => batch.push_long_slot_request(address, work.head, body),
                            None => batch.push_slot_request(address, &work),
                        }
                    }
                }
            }
            (LinkRemoteEnd::Requester(RequestingShard { node, .. }), Item::Slot(message, info)) => {
                match slots.partition.sibling_shard_of(message.slot) {
                    None => self.buffers.messages.push((node, message, info)),
                    Some(sibling) => {
                        env.mesh.batch_for(sibling).slot_messages.push((node, message, info));
                    }
                }
            }
            (LinkRemoteEnd::Requester(_), Item::Fetch(fetch)) => {
                env.peers.on_fetch(connection_id, fetch);
            }
            (LinkRemoteEnd::Requester(_), Item::Route(route)) => {
                slots.learn_route(env, &route, true);
            }
            (LinkRemoteEnd::Requester(source), Item::RouteDigests(theirs)) => {
                route_digests::answer(slots, env, source, &theirs);
            }
            (LinkRemoteEnd::Responder(..), Item::Reply(id, outcome, reply_source)) => {
                let answer = Answer::from_link(outcome, reply_source);
                self.clients.io(slots, env).on_answer(id, answer);
            }
            (LinkRemoteEnd::Responder(node, lane), Item::Offer(offer)) => {
                forwarder.on_offer(connections, env, node, lane, offer);
            }
            (LinkRemoteEnd::Responder(..), Item::Part(id, part)) => {
                forwarder.on_reply_chunk(connections, &mut env.context, id, part);
            }
            (_, item) => {
                return env.peers.handle_handshake(&mut env.context, connection_id, &item);
            }
        }
        Ok(())
    }

    /// Delivers the buffered replication messages, in order. Drops those of nodes that are gone or,
    /// with a WAL, not yet in the roster. Maintenance may consume a message first.
    fn deliver_messages(&mut self) {
        let Self { maintenance, slots, env, buffers, .. } = self;
        slots.prefetch_messages(&env.context, &buffers.messages);
        for &mut (from, ref mut message, info) in &mut buffers.messages {
            // With a disk, a member's messages are ignored until its name is durable in the roster.
            let is_known = slots.feed.disk.is_none() || env.peers.replicates_with(from);
            if is_known
                && !env.context.members.gone.contains(&from)
                && !maintenance.intercept_message(slots, env, from, message, info)
            {
                slots.receive_message(env, from, message, info);
            }
        }
        buffers.messages.clear();
    }

    /// Handles a batch from a sibling shard.
    pub(super) fn receive_batch(&mut self, from: u16, MeshBatch(mut batch): MeshBatch) {
        for route in batch.routes.iter().flat_map(|routes| routes.iter()) {
            self.slots.learn_route(self.env, route, false);
        }
        self.buffers.messages.append(&mut batch.slot_messages);
        self.deliver_messages();
        self.serve_sibling_requests(from, &batch);
        let Self { server_commands, clients, slots, env, .. } = self;
        clients.io(slots, env).on_answers(&batch.answers);
        for (task, answer) in batch.shard_replies.drain(..) {
            clients.connections.task_queue.push_shard_answer(task, answer);
        }
        for (task, request) in &batch.shard_requests {
            clients.update_registers(slots, env);
            let answer = server_commands.run_shard_request(clients, slots, env, request);
            env.mesh.batch_for(from).shard_replies.extend(task.map(|task| (task, answer)));
        }
        env.mesh.recycle(MeshBatch(batch));
    }

    /// Serves the slot requests of a batch in prefetched groups, sharing long bodies without a
    /// copy.
    fn serve_sibling_requests(&mut self, from: u16, batch: &MeshMessages) {
        let Self { clients, slots, env, .. } = self;
        for body in batch.long_bodies() {
            env.shared_command_buffers.open(body.clone());
        }
        for part in batch.work(BATCH_COMMANDS_MAX) {
            for (_, work) in part.clone() {
                slots.start_prefetch_for_request(&env.context, work.head.slot, work.body);
            }
            slots.finish_prefetch();
            clients.connections.lend(env, |env| {
                for (address, work) in part {
                    slots.serve(env, &work, Requester { shard: from, address });
                }
            });
        }
        env.shared_command_buffers.close(0);
    }
}
