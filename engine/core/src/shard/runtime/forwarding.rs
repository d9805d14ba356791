//! Forwards commands to the leader of their slot: this shard, a sibling or a peer. A command is
//! retried after a redirect, and after a node failure if that is safe.

pub(crate) mod direct;
mod failed_nodes;
mod follower_reads;
mod long_replies;
mod lost_writes;
mod pipeline;
pub(super) mod requests;
pub(crate) mod table;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_command::Pipelining;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::link::RequestKind;
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;
use piccolo_store::LONG_VALUE_BYTES_MIN;

use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::delivery::pass_to_feature;
use crate::shard::clients::reply_order::{ReplyOrder, ReplyState, ReplyTo, SentCommand};
use crate::shard::clients::session::Pause;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::answers::AnswerBuffer;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::mesh::work::{
    ANY_TERM, DEADLINE, Requester, ReturnAddress, SlotRequestHeader, SlotWorkRequest,
};
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::direct::DIRECT_REQUEST_BIT;
use crate::shard::protocol::failure::Cause;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::step::{Step, StepAnswer};
use crate::shard::protocol::{Kind, SlotRequest, with_args};
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence::EarlierCommands;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use direct::DirectRequests;
use follower_reads::FollowerReads;
use long_replies::LongReplyFetches;
use requests::{InFlightPathsBySlot, PARKED_RETRY_DELAY, PendingRequest, RequestTimeout, Requests};

/// How long a query waits for a leader. Short, because monitoring needs INFO most in an outage.
pub(crate) const SHARD_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

const PIPELINED_SCRIPT_ERROR: &[u8] =
    b"-TRYAGAIN a pipelined script whose keys have a {hashtag} has \
    used a key in another slot. Nothing was changed; from now on it runs as a transaction.\r\n";

/// Sends the commands of this shard's clients to slots, and delivers the answers.
#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    /// The unanswered requests to slot leaders, in flight or parked for a retry.
    requests: Requests,
    /// The long replies that peers have offered, and that are being fetched or wait to be.
    long_reply_fetches: LongReplyFetches,
    /// The requests that go to one particular shard, not to whichever node leads a slot.
    pub(crate) direct: DirectRequests,
    follower_reads: FollowerReads,
    /// The commands for which the reply to an administrator waits.
    pub(super) earlier_commands: EarlierCommands,
}

impl Forwarder {
    /// Sets the timeout of forwarded requests, which includes the wait for a leader.
    pub(crate) fn set_leader_wait(&mut self, wait: Duration) {
        self.requests.request_timeout = RequestTimeout(wait);
    }

    pub(crate) fn leader_wait(&self) -> Duration {
        self.requests.request_timeout.0
    }

    /// The commands and tasks that have unanswered requests.
    pub(crate) fn commands(&self) -> BTreeSet<TaskId> {
        self.requests
            .iter()
            .map(|request| (request.reply_to.connection_id, request.reply_to.reply_seq))
            .collect()
    }

    /// Number of unanswered requests.
    #[inline]
    pub(crate) fn pending_count(&self) -> usize {
        self.requests.len()
    }

    /// Lowers the shard's limit on unanswered requests.
    pub(crate) fn limit_request_bytes(&mut self, bytes_max: usize) {
        self.requests.bytes_max.0 = self.requests.bytes_max.0.min(bytes_max);
    }

    /// Whether the unanswered requests exceed the shard's limit (backpressure).
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.requests.is_full()
    }

    /// When the next retry or scan for overdue requests is due.
    pub(crate) fn deadline(&self) -> Moment {
        self.requests.deadline()
    }

    /// Frees the capacity that a burst of requests left behind.
    pub(crate) fn shrink(&mut self) {
        self.requests.shrink();
    }

    /// Restarts the timeout of a request that `node` is executing. Returns false if it has ended,
    /// or an administrator waits for its end.
    pub(crate) fn renew(&mut self, node: NodeId, id: u64, now: Moment) -> bool {
        let timeout = self.requests.request_timeout;
        let may_renew = |request: &&mut PendingRequest| {
            request.sent_on_link().is_some_and(|(to, _)| to == node)
                && !self.earlier_commands.is_awaited(request.reply_to)
        };
        let Some(request) = self.requests.get_mut(id).filter(may_renew) else { return false };
        request.head.deadline =
            request.head.deadline.max(timeout.deadline(now, request.body.len()));
        request.is_running = true;
        true
    }

    /// Declines the long replies that peers hold for a client that has disconnected.
    pub(crate) fn decline_long_reply_offers(&mut self, env: &mut ShardEnv, replies: &ReplyOrder) {
        for offer in replies.long_reply_offers() {
            self.cancel_request(env, offer.id);
        }
    }

    /// Where a request would be sent now.
    #[inline]
    fn path_of(&self, slots: &Slots, context: &Context, request: &SlotRequest<'_>) -> SentCommand {
        let SlotRequest { slot, is_write, .. } = *request;
        let to = slots.destination(context, slot, request.body.len());
        // A write waits for replicas on other nodes, if the target placement has any.
        let is_unreplicated = || context.target.placement.owners(Slot::default()).len() <= 1;
        let is_answered_soon = matches!(to, Destination::Sibling(_) | Destination::Peer(..))
            && (!is_write || is_unreplicated());
        let redirect_round = self.requests.redirect_rounds.current_round_of(slot);
        SentCommand {
            slot,
            to,
            redirect_round,
            bytes: request.body.len(),
            is_answered_soon,
            write: is_write,
        }
    }

    /// Whether a command that this shard executes now could overtake an earlier command of its
    /// client on `slot`. A slot that holds commands itself refuses the fast path.
    #[inline]
    pub(crate) fn would_overtake_here(
        &self,
        slots: &Slots,
        replies: &ReplyOrder,
        slot: Slot,
    ) -> bool {
        replies.reroute_count_when_queue_empty != self.reroute_count(slots)
            || self.requests.has_parked(slot)
    }

    /// Rises whenever the commands of some slot begin to take another path.
    #[inline]
    fn reroute_count(&self, slots: &Slots) -> u64 {
        slots.routes.destination_change_count() + self.requests.redirect_rounds.ended_round_count
    }

    /// Handles a redirect: learns `route`, ends the slot's redirect round, and parks the request
    /// for a retry, which is delayed if the destination is still the same.
    fn on_redirect(&mut self, slots: &mut Slots, env: &mut ShardEnv, id: u64, route: &Route) {
        let Some(request) = self.requests.get(id) else { return };
        let (head, previous, bytes) = (request.head, request.destination, request.body.len());
        env.context.counters.redirected_commands += 1;
        self.requests.redirect_rounds.end_redirect_round(&head);
        slots.learn_route(env, route, true);
        // The redirect leads to the same destination: back off until routes update.
        let is_same_destination =
            Some(slots.destination(&env.context, head.slot, bytes)) == previous;
        let now = env.context.now.moment;
        self.requests.park(id, if is_same_destination { now + PARKED_RETRY_DELAY } else { now });
    }

    /// Fails a request whose answer will never arrive: a write with UNKNOWN, a read with
    /// CLUSTERDOWN.
    fn fail_lost_request(&mut self, connections: &mut Connections, context: &mut Context, id: u64) {
        let write = self.requests.get(id).is_some_and(|request| request.write);
        let error = if write { ClusterError::OutcomeUnknown } else { ClusterError::ReadLost };
        self.fail(connections, context, id, error);
    }

    /// Removes a request and delivers `error` as its answer. Does nothing for an unknown id.
    fn fail(
        &mut self,
        connections: &mut Connections,
        context: &mut Context,
        id: u64,
        error: ClusterError,
    ) {
        if let Some(request) = self.requests.remove(id) {
            connections.deliver_result(context, request.reply_to, &Err(error.into()));
        }
    }

    /// A link is gone: its writes are canceled, and its reads are retried. A read fails instead if
    /// its client sent a write on the slot behind it: a retry might see that.
    pub(crate) fn on_link_lost(
        &mut self,
        connections: &mut Connections,
        env: &mut ShardEnv,
        node: NodeId,
        lane: Lane,
    ) {
        if lane == Lane::Ordinary {
            self.direct.lose_all_at(&mut connections.task_queue, node);
        }
        let lost_link = Some(Destination::Peer(node, lane));
        let last_reads = BTreeSet::from_iter(self.requests.retryable_reads_sent_to(node));
        for id in self.requests.ids(|request| request.destination == lost_link) {
            if last_reads.contains(&id) && !self.is_read_retry_unsafe(connections, id) {
                self.retry_read(connections, env, id);
            } else if !self.cancel_lost_write(&env.context, id) {
                self.fail_lost_request(connections, &mut env.context, id);
            }
        }
    }

    /// Retries the reads at a node that has become silent, since other nodes may now lead its
    /// slots. Writes keep waiting, because the node may recover and answer. So do reads that
    /// precede a write of the same client, or they could run after that write.
    pub(crate) fn retry_reads_sent_to(
        &mut self,
        connections: &mut Connections,
        env: &mut ShardEnv,
        node: NodeId,
    ) {
        for id in self.requests.retryable_reads_sent_to(node) {
            if !self.is_read_retry_unsafe(connections, id) {
                self.retry_read(connections, env, id);
            }
        }
        // Replies that the node has offered now time out like other requests.
        let deadline = env.context.now.moment + DEADLINE;
        for request in
            self.requests.in_flight_to(node).filter(|request| request.incoming_reply.is_some())
        {
            request.head.deadline = request.head.deadline.min(deadline);
        }
    }

    /// Whether a read's long reply was offered, and a later command of its client on the slot is a
    /// write or was executed. A retry might then see that command's effect.
    fn is_read_retry_unsafe(&self, connections: &Connections, id: u64) -> bool {
        let Some(request) =
            self.requests.get(id).filter(|request| request.incoming_reply.is_some())
        else {
            return false;
        };
        let ReplyTo { connection_id, reply_seq, .. } = request.reply_to;
        let client = connections.get(connection_id);
        client.is_some_and(|client| {
            client.session.replies.has_later_write_or_executed_command(reply_seq, request.head.slot)
        })
    }

    /// Retries a read under a new id. The first destination may still answer, and that answer could
    /// be stale compared with what the client has read since. A step that takes locks is answered
    /// with `Lost` instead.
    fn retry_read(&mut self, connections: &mut Connections, env: &mut ShardEnv, id: u64) {
        let step = self.requests.get(id).filter(|request| request.head.kind == Kind::Step);
        if step.and_then(|step| Step::decode(&step.body)).is_some_and(|step| step.takes_locks())
            && let Some(request) = self.cancel_request(env, id)
        {
            return connections.deliver(
                &mut env.context,
                request.reply_to,
                StepAnswer::Lost.encode(),
            );
        }
        self.decline_offer(env, id);
        let Some(id) = self.requests.assign_new_request_id(id) else { return };
        let deadline = self.requests.request_timeout.deadline(env.context.now.moment, 0);
        let Some(request) = self.requests.get_mut(id) else { return };
        request.head.deadline = request.head.deadline.min(deadline);
        // Start a new round, so that later requests do not count as being on this read's old path.
        let sent = request.head;
        self.requests.redirect_rounds.end_redirect_round(&sent);
        self.requests.park(id, env.context.now.moment + PARKED_RETRY_DELAY);
    }

    /// Fails the requests past their deadline, if a scan is due: a write in flight with UNKNOWN,
    /// any other with CLUSTERDOWN.
    fn time_out_overdue(&mut self, connections: &mut Connections, env: &mut ShardEnv) {
        for id in self.requests.scan_for_overdue_ids(env.context.now.moment) {
            let Some(request) = self.cancel_request(env, id) else { continue };
            let error = if request.is_cancellation() {
                ClusterError::OutcomeUnknown
            } else if request.destination.is_some() && request.write {
                ClusterError::WriteTimeout
            } else {
                ClusterError::NotServed(request.head.slot)
            };
            connections.deliver_result(&mut env.context, request.reply_to, &Err(error.into()));
        }
    }
}

impl ShardIo<'_> {
    /// Calls `send`, whose requests time out after `timeout` at the latest.
    pub(super) fn with_timeout(&mut self, timeout: Option<Duration>, send: impl FnOnce(&mut Self)) {
        let RequestTimeout(usual) = self.forwarder.requests.request_timeout;
        self.forwarder.set_leader_wait(timeout.map_or(usual, |timeout| timeout.min(usual)));
        send(self);
        self.forwarder.set_leader_wait(usual);
    }

    /// Reserves a position in the reply order and forwards a command to its slot's leader. Returns
    /// false, and pauses the client, if the command could overtake an earlier one.
    pub(crate) fn forward_in_order(
        &mut self,
        connection_id: ConnectionId,
        request: SlotRequest<'_>,
    ) -> bool {
        if let Some(session) =
            self.connections.session(connection_id).filter(|session| session.replies.has_deferred())
        {
            session.pause = Pause::UntilAnswered;
            return false;
        }
        self.forward_now(connection_id, request, Pipelining::default())
    }

    /// As [`Self::forward_in_order`], for a command that depends on no deferred command.
    fn forward_now(
        &mut self,
        connection_id: ConnectionId,
        request: SlotRequest<'_>,
        pipelining: Pipelining,
    ) -> bool {
        let Self { connections, env, forwarder, slots } = self;
        let mut sent_command = forwarder.path_of(slots, &env.context, &request);
        let reroutings = forwarder.reroute_count(slots);
        let Some(session) = connections.session(connection_id) else { return true };
        if session.replies.overtakes(&sent_command, reroutings) {
            session.pause = Pause::UntilAnswered;
            return false;
        }
        if session.replies.is_empty() {
            session.replies.reroute_count_when_queue_empty = reroutings;
        }
        sent_command.is_answered_soon |=
            request.is_write && session.replies.ends_with_write_sent_at(env.context.now.moment);
        let resp3 = session.resp3;
        let (context, state) = (&mut env.context, ReplyState::Waiting);
        let reply_seq = session.reserve_reply(context, state, Some(sent_command));
        session.replies.classify_last(pipelining, request.slot);
        let reply_to = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
        self.forward(request, resp3, reply_to);
        true
    }

    /// Sends a request to the slot's leader, now or once the leader is known. A plain read may go
    /// to a follower first.
    pub(super) fn forward(&mut self, request: SlotRequest<'_>, resp3: bool, reply_to: ReplyTo) {
        let Self { connections, env, forwarder, .. } = self;
        let SlotRequest { slot, database, kind, is_write, body, .. } = request;
        let body = match body {
            Cow::Borrowed(body) => env
                .shared_command_buffers
                .lend(body)
                .unwrap_or_else(|| forwarder.requests.short_body_arena.keep(body)),
            Cow::Owned(body) => body.into(),
        };
        let mut deadline =
            forwarder.requests.request_timeout.deadline(env.context.now.moment, body.len());
        let kind = Kind::of(kind, &body);
        if kind == Kind::ShardQuery {
            deadline = deadline.min(env.context.now.moment + SHARD_QUERY_TIMEOUT);
        }
        let head = SlotRequestHeader {
            slot,
            database,
            kind,
            resp3,
            redirect_round: 0,
            source: env.request_source(),
            deadline,
            term: ANY_TERM,
        };
        let id = forwarder.requests.insert(PendingRequest::new(head, is_write, body, reply_to));
        // A transaction applies its writes by internal commands.
        if connections.noloop.has_clients() && (is_write || !kind.is_from_client()) {
            connections.noloop.record_write(id, reply_to.connection_id);
        }
        if forwarder.follower_reads.is_active {
            return self.send_to_follower_or_leader(id);
        }
        self.send_or_park(id, None);
    }

    /// Sends a request to the presumed leader of its slot, or parks it. A retry passes the `paths`
    /// of the requests in flight; on the first attempt the session has already checked the order.
    /// Fails the request if it is too long for a link.
    fn send_or_park(&mut self, id: u64, paths: Option<&mut InFlightPathsBySlot>) {
        let Self { connections, env, forwarder, slots } = self;
        let Some(request) = forwarder.requests.get(id) else { return };
        if forwarder.earlier_commands.is_refused(request.reply_to) && request.starts_command() {
            let error = ClusterError::NotServed(request.head.slot);
            return forwarder.fail(connections, &mut env.context, id, error);
        }

        // The request waits while its leader is unreachable, or while it could overtake an earlier
        // request to its slot.
        let (slot, seq, bytes) = (request.head.slot, request.seq, request.body.len());
        let to = slots.destination(&env.context, slot, bytes);
        let fence = forwarder.requests.redirect_rounds.current_round_of(slot);
        let is_unreachable = match to {
            Destination::Unknown => true,
            Destination::Peer(node, lane) => !env.peers.can_forward_to(node, lane),
            Destination::Here | Destination::Sibling(_) => env.context.lacks_cache_lease(),
        };
        let overtakes = forwarder.requests.has_parked(slot)
            || paths.as_ref().is_some_and(|paths| paths.overtakes(slot, seq, (to, fence)));
        // Without the lease, the client may have lost the permission.
        let awaits_lease = !env.context.users.is_confirmed && request.starts_command();
        if is_unreachable || overtakes || awaits_lease {
            return forwarder.requests.park(id, env.context.now.moment + PARKED_RETRY_DELAY);
        }

        // The later requests must not overtake this one on another path.
        if let Some(paths) = paths {
            paths.record(slot, seq, (to, fence));
            let ReplyTo { connection_id, reply_seq, .. } = request.reply_to;
            if let Some(session) = connections.session(connection_id) {
                session.replies.record_resent(reply_seq, to);
            }
        }
        if bytes > BODY_BYTES_MAX && matches!(to, Destination::Peer(..)) {
            return forwarder.fail(
                connections,
                &mut env.context,
                id,
                ClusterError::RequestTooLong(bytes),
            );
        }
        let Some(request) = forwarder.requests.get_mut(id) else { return };
        (request.destination, request.head.redirect_round) = (Some(to), fence);
        transmit(connections, slots, env, id, request);
        self.deliver_same_shard_answers();
    }

    /// Delivers the answers of this shard's slots to this shard's clients.
    #[inline]
    pub(crate) fn deliver_same_shard_answers(&mut self) {
        while self.env.mesh.has_own_answers() {
            self.deliver_same_shard_batch();
        }
    }

    /// Delivers the answers that this shard's slots have queued for its own requests. Out of line,
    /// so that a turn without such answers pays for the check only.
    #[inline(never)]
    fn deliver_same_shard_batch(&mut self) {
        let answers = self.env.mesh.take_own_answers();
        self.on_answers(&answers);
        self.env.mesh.recycle_own_answers(answers);
    }

    /// Handles a shard's answers. Answers to requests from peers are passed on to those peers.
    pub(crate) fn on_answers(&mut self, answers: &AnswerBuffer) {
        for (address, answer) in answers.iter() {
            match address {
                ReturnAddress::Own(id) => self.on_answer(id, answer),
                ReturnAddress::Link(link, id) => self.env.peers.answer(link, id, answer),
                _ => pass_to_feature(self.connections, self.slots, self.env, address, answer),
            }
        }
    }

    /// Handles the answer to one of this shard's requests.
    pub(crate) fn on_answer(&mut self, id: u64, answer: Answer<'_>) {
        let Self { connections, env, forwarder, slots } = self;
        match answer {
            _ if id & DIRECT_REQUEST_BIT != 0 => {
                forwarder.direct.on_answer(&mut connections.task_queue, id, answer);
            }
            Answer::Reply(reply) => {
                let Some(request) = forwarder.requests.remove(id) else { return };
                if is_error(reply) {
                    let failure = request.failure_in(reply);
                    connections.deliver_result(&mut env.context, request.reply_to, &Err(failure));
                } else if StepAnswer::in_place_of(reply) == Some(StepAnswer::NeedsOtherSlots) {
                    on_script_left_slot(connections, slots, env, &request);
                } else {
                    connections.deliver_as(
                        Cause::Command,
                        &mut env.context,
                        request.reply_to,
                        reply,
                    );
                }
            }
            Answer::Failure(_) | Answer::Unknown
                if forwarder.retry_if_cancellation(&env.context, id) => {}
            Answer::Failure(error) => {
                let Some(request) = forwarder.requests.remove(id) else { return };
                connections.deliver(&mut env.context, request.reply_to, error);
            }
            Answer::Value(value) => {
                let Some(request) = forwarder.requests.remove(id) else { return };
                connections.deliver_value(&mut env.context, request.reply_to, value);
            }
            Answer::Redirect(route) if forwarder.is_at_follower(id) => {
                slots.learn_route(env, &route, true);
                self.recall_with_later_reads(id);
            }
            Answer::Redirect(route) => forwarder.on_redirect(slots, env, id, &route),
            Answer::Unknown => forwarder.fail_lost_request(connections, &mut env.context, id),
        }
    }
}

impl Clients {
    /// Retries parked requests in their original order, and times out overdue requests.
    #[inline]
    pub(crate) fn tick_requests(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if !self.forwarder.requests.is_idle() {
            self.send_parked(slots, env);
            if env.context.is_cache() && self.forwarder.requests.is_scan_due(env.context.now.moment)
            {
                self.forwarder.give_up_on_failed_nodes(&mut self.connections, &slots.routes, env);
            }
            self.forwarder.time_out_overdue(&mut self.connections, env);
        }
    }

    /// Retries the parked requests of the slots that are due, in order. Some may be parked again.
    fn send_parked(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let due = self.forwarder.requests.parked_slots_due_for_retry(env.context.now.moment);
        if due.is_empty() {
            return;
        }
        let mut paths = self.forwarder.requests.in_flight_paths(&due);
        for slot in due {
            for id in self.forwarder.requests.unpark(slot) {
                self.io(slots, env).send_or_park(id, Some(&mut paths));
            }
        }
    }
}

/// Remembers a script that needs other slots. A task starts it again as a transaction. Without a
/// task it fails, since the client's later commands may have been executed.
#[cold]
fn on_script_left_slot(
    connections: &mut Connections,
    slots: &mut Slots,
    env: &mut ShardEnv,
    PendingRequest { body, reply_to, .. }: &PendingRequest,
) {
    if let Some(Step::Try(commands)) = Step::decode(body)
        && commands.kind == RequestKind::Command
    {
        let (scripts, hasher) = (&mut slots.scripts, &env.context.hasher);
        with_args(commands.body, |args| scripts.on_left_slot(hasher, args.get(1), args));
    }
    let session = connections.session(reply_to.connection_id);
    let pending = session.and_then(|session| session.replies.pending(reply_to.reply_seq));
    let has_task = pending.is_none_or(|pending| matches!(pending.state, ReplyState::Task(_)));
    let answer =
        if has_task { StepAnswer::NeedsOtherSlots.encode() } else { PIPELINED_SCRIPT_ERROR };
    connections.deliver(&mut env.context, *reply_to, answer);
}

/// Passes a request to its destination. A local slot answers by request id like any other, so that
/// a redirect finds the request again.
fn transmit(
    connections: &mut Connections,
    slots: &mut Slots,
    env: &mut ShardEnv,
    id: u64,
    request: &mut PendingRequest,
) {
    let validity = request.limit_start(&slots.routes, env).unwrap_or_default();
    let (work, address) =
        (SlotWorkRequest { head: request.head, body: &request.body }, ReturnAddress::Own(id));
    let long = (request.body.len() >= LONG_VALUE_BYTES_MIN).then(|| request.body.clone());
    match request.destination {
        Some(Destination::Here) => {
            let opened = long.map(|body| env.shared_command_buffers.open(body));
            let requester = Requester { shard: env.context.index, address };
            connections.lend(env, |env| slots.serve(env, &work, requester));
            if let Some(opened) = opened {
                env.shared_command_buffers.close(opened);
            }
        }
        Some(Destination::Sibling(shard)) => match long {
            Some(body) => {
                env.mesh.batch_for(shard).push_long_slot_request(address, work.head, body);
            }
            None => env.mesh.batch_for(shard).push_slot_request(address, &work),
        },
        Some(Destination::Peer(node, lane)) => {
            env.send_request(node, lane, id, &work, validity);
            // A sweep over all slots is one command, not thousands.
            env.context.counters.forwarded_commands += u64::from(work.head.kind.is_from_client());
        }
        Some(Destination::Unknown) | None => {
            debug_assert!(false, "a request without a destination must be parked");
        }
    }
}
