//! The slow path of a request: it is executed, held until the leader is known, or redirected.

use piccolo_command::run::Execution;
use piccolo_command::script::ScriptLimits;
use piccolo_resp::reply::Reply;
use piccolo_resp::{Args, reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_store::Tables;

use super::Slots;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::blocking::leader::{TakeRequest, defer_take, run_take_request};
use crate::shard::features::keyspace::leader::answer_shard_query;
use crate::shard::features::messaging::leader::RequestKey;
use crate::shard::features::pubsub::leader::{
    ReplyTarget, charge_pattern_matching, publish_when_committed,
};
use crate::shard::features::scripts::leader::lacks_lease_for;
use crate::shard::features::transactions::leader::key_counts::count_intents;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::too_long;
use crate::shard::mesh::work::{Requester, RequestingShard, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::failure::passes_on;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::step::StepAnswer;
use crate::shard::replicas::locks::Admission;
use crate::shard::replicas::scratch::RETAINED_REPLY_BYTES_MAX;
use crate::simulation::Path;

impl Slots {
    /// Executes, holds or redirects a request. The outcome goes to `requester`. Refuses it if its
    /// deadline has passed, or if it must wait and the slot's queue is full.
    pub(crate) fn serve(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        if matches!(work.head.kind, Kind::Direct | Kind::FollowerRead) {
            return match work.head.kind {
                Kind::FollowerRead => self.serve_follower_read(env, work, requester),
                _ => self.serve_direct(env, work, requester),
            };
        }
        if work.head.deadline <= env.context.now.moment {
            // The client may already have got UNKNOWN: do not execute.
            if work.head.is_overdue_peer_write(env.context.now.moment) {
                Path::LateWrite.count();
                let slot_index = self.slot_index(work.head.slot);
                return self.redirect(env, slot_index, work, requester);
            }
            return env.refuse(requester, ClusterError::NotServed(work.head.slot));
        }
        let slot_index = self.slot_index(work.head.slot);
        let local_slot = &mut self.replicas.local_slots[slot_index];
        if local_slot.check_fence(work) {
            return self.redirect(env, slot_index, work, requester);
        }
        let admission = local_slot.admission(work);
        let needs_voter = local_slot.needs_second_voter_for(work);
        let mut is_next = match admission {
            Admission::InOrder => !local_slot.has_held_requests(),
            Admission::Overtakes => true,
            Admission::Blocked => {
                if work.head.kind == Kind::Take
                    && !self.is_late(slot_index, work, requester)
                    && self.backups_with_leader(env, work.head.slot).1.take_in_batch(work)
                {
                    return env.reply(requester, StepAnswer::Running.encode());
                }
                env.context.own_shared_counters().transactions.lock_waits.add(1);
                false
            }
        };
        if (!is_next || self.observers.standing.is_some()) && admission == Admission::InOrder {
            is_next = self.is_next_for_messaging(env, slot_index, work);
        }
        let can_run_now = is_next
            && !self.replicas.held_requests.budget.is_exhausted()
            && !self.replicas.feed.must_wait_for_disk(work);

        let serves = self.may_serve(&env.context, slot_index);
        let awaits_follower = serves
            && (needs_voter && self.request_second_voter(env, slot_index)
                || self.revoke_permits_outlasting(&env.context, work));
        if serves && can_run_now && !awaits_follower {
            self.execute(env, slot_index, work, requester);
        } else if self.accepts_requests(env, slot_index) {
            self.held_requests.schedule_resume(work.head.slot);
            if self.hold(slot_index, work, requester) {
                return;
            }
            // The queue is full. Drain it rather than refuse a request only to keep the turn short.
            while serves && self.resume_oldest_held_request(env, slot_index, true) {}
            if self.local_slots[slot_index].check_fence(work) {
                return self.redirect(env, slot_index, work, requester);
            }
            let local_slot = &self.local_slots[slot_index];
            let is_blocked = local_slot.admission(work) == Admission::Blocked;
            if !serves || awaits_follower || is_blocked || local_slot.has_held_requests() {
                return env.refuse(requester, ClusterError::Busy);
            }
            self.execute(env, slot_index, work, requester);
        } else {
            self.redirect(env, slot_index, work, requester);
        }
    }

    /// Executes a request as the serving leader. Replies at once, or queues the reply until the
    /// changes that it depends on are committed, and durable if required.
    #[inline]
    pub(crate) fn execute(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        if self.is_late(slot_index, work, requester) {
            Path::LateWrite.count();
            return self.redirect_with_held_requests(env, slot_index, work, requester);
        }
        self.execute_part(env, slot_index, work, work, requester);
    }

    /// Executes `work`, which is all of `request`, or the commands of a `Try` step. Returns false
    /// if it was rolled back in order to start again.
    pub(super) fn execute_part(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        request: &SlotWorkRequest<'_>,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) -> bool {
        let SlotRequestHeader { database, kind, resp3, source, .. } = work.head;
        self.set_writer(Some((source.node, source.shard, requester.address.request_id())));
        if matches!(
            kind,
            Kind::Step
                | Kind::CommitStep
                | Kind::Backup
                | Kind::Take
                | Kind::Cancellation
                | Kind::Message
        ) && (kind != Kind::Take || defer_take(self, work, requester))
        {
            match kind {
                Kind::Step => self.execute_step(env, slot_index, work, requester),
                Kind::CommitStep => self.execute_commit_step(env, work, requester),
                Kind::Cancellation => self.cancel_write(env, work, requester),
                Kind::Message => self.serve_message(env, work, requester),
                Kind::Backup => self.execute_backup_request(env, slot_index, work, requester),
                _ => {}
            }
            self.set_writer(None);
            return true;
        }
        if source != env.request_source() {
            env.context.slowlog.served(work.body);
        }
        let mut reply = std::mem::take(&mut self.scratch.reply);
        let mut chunks = std::mem::take(&mut self.scratch.long_reply_value_chunks);
        let writer = &mut Reply::new(&mut reply, resp3).with_chunks(&mut chunks);
        let commands = (kind, source, work.body);
        let (awaited, refusal) =
            self.run_request_commands(env, slot_index, database, commands, writer);
        self.set_writer(None);
        let must_restart = self.scripts.must_restart();
        if must_restart {
            if self.scripts.subscribers.needs_lookup() {
                self.hold_for_subscriber_lookup(env, slot_index, request, requester);
            } else {
                self.answer_restart(env, slot_index, work, requester);
            }
        } else if is_error(&reply) && lacks_lease_for(&self.scripts, work) {
            env.answer(requester, Answer::Failure(&reply));
        } else if let (Some(chunk), None) = (chunks.first(), awaited) {
            // Only a reply of one value has a chunk: GET, GETDEL and similar commands.
            env.answer(requester, Answer::Value(&chunk.value));
        } else {
            if !chunks.is_empty() {
                reply = reply::concatenated(&reply, &chunks);
            }
            self.send_or_queue_reply(
                env,
                slot_index,
                (&work.head, requester),
                (awaited, refusal),
                &mut reply,
            );
        }
        chunks.clear();
        self.scratch.long_reply_value_chunks = chunks;
        self.scratch.recycle_reply(reply);
        !must_restart
    }

    /// Sends a reply once the `awaited` version is committed, and its messages are delivered.
    #[expect(clippy::inline_always, reason = "a call would cost every replicated write")]
    #[inline(always)]
    pub(super) fn send_or_queue_reply(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        (head, requester): (&SlotRequestHeader, Requester),
        (awaited, refusal): (Option<Version>, Option<&'static str>),
        reply: &mut Vec<u8>,
    ) {
        if reply.len() > BODY_BYTES_MAX && requester.is_remote() {
            *reply = too_long::fit_into_frame(head.kind, reply, head.resp3);
        }
        self.charge_turn(reply.len());
        let is_refused = refusal.is_some_and(|it| passes_on(reply, it));
        if !self.scripts.published.is_empty() {
            let target =
                if is_refused { ReplyTarget::RefusedRequester } else { ReplyTarget::Requester };
            self.publish_before_reply(env, slot_index, awaited, target(requester), reply.clone());
        } else if is_refused {
            self.fail_when_committed(env, slot_index, awaited, requester, reply);
        } else if let Some(version) = awaited {
            self.reply_when_committed(slot_index, version, requester, reply);
        } else if reply.len() > RETAINED_REPLY_BYTES_MAX {
            env.reply_long(requester, std::mem::take(reply));
        } else {
            env.reply(requester, reply);
        }
    }

    /// Answers a request that was rolled back in order to start again: as a transaction, or once
    /// this shard has a lease. In the second case a redirect makes its sender retry it in order.
    #[cold]
    fn answer_restart(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        if !lacks_lease_for(&self.scripts, work) {
            return env.reply(requester, StepAnswer::NeedsOtherSlots.encode());
        }
        env.context.start_using_functions();
        self.redirect_with_held_requests(env, slot_index, work, requester);
    }

    /// Redirects a request that was about to run. Those behind it have already passed the fence.
    #[cold]
    fn redirect_with_held_requests(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        self.redirect(env, slot_index, work, requester);
        while let Some(held) = self.local_slots[slot_index].take_held_request() {
            self.redirect(env, slot_index, &held.as_slot_work_request(), held.requester);
        }
    }

    /// Queues what the last execution has published. Its reply follows the delivery.
    #[cold]
    pub(crate) fn publish_before_reply(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        awaited: Option<Version>,
        target: ReplyTarget,
        reply: Vec<u8>,
    ) {
        let (slot, messages) = (self.slot_at(slot_index), self.scripts.published.take());
        let marker = self.marker_writer.take();
        publish_when_committed(self, env, (slot, awaited), (messages, marker), target, reply);
    }

    /// Ends an execution, and charges the turn for the time of its scripts.
    #[inline]
    fn end_execution(&mut self, context: &mut Context) {
        let script_time = self.scripts.end_execution(&mut context.now.wall);
        self.held_requests.budget.spend_time(script_time);
    }

    /// Tells the standing requests which request is being executed.
    #[inline]
    fn set_writer(&mut self, writer: Option<RequestKey>) {
        if let Some(standing) = &mut self.observers.standing {
            standing.writer = writer;
        }
    }

    /// Executes an internal command in a slot that allows the [fast
    /// path](crate::shard::replicas::fast_path), and passes the reply to `take`.
    pub(crate) fn run_internal_command<R>(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        database: Database,
        body: &[u8],
        take: impl FnOnce(&[u8]) -> R,
    ) -> R {
        let mut reply = std::mem::take(&mut self.scratch.reply);
        self.run_request_commands(
            env,
            slot_index,
            database,
            (Kind::Internal, env.request_source(), body),
            &mut Reply::new(&mut reply, false),
        );
        let taken = take(&reply);
        self.scratch.recycle_reply(reply);
        taken
    }

    /// Runs the commands of a request, evicting first if needed. Returns the version that the reply
    /// must wait for, if any, and the error that writes get while the memory or the disk is full.
    #[inline]
    fn run_request_commands(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        database: Database,
        (kind, source, body): (Kind, RequestingShard, &[u8]),
        reply: &mut Reply<'_>,
    ) -> (Option<Version>, Option<&'static str>) {
        if kind == Kind::ShardQuery {
            answer_shard_query(self, &mut env.context, database, body, count_intents, reply);
            return (None, None);
        }
        self.checkpoint_if_unlogged(slot_index);
        let slot = self.slot_at(slot_index);
        let is_independent = self.is_independent_read(&env.context, slot, (kind, body));
        if !is_independent
            && let Some(fault) = self.disk_fault_refusing(env, slot, kind.into(), body)
        {
            reply.error(fault.text());
            return (None, Some(fault.text()));
        }
        if let Some(error) =
            self.read_only_error_for_request(&env.context, (slot, database), kind, body)
        {
            reply.error(error);
            return (None, Some(error));
        }
        let oom_error = self.oom_error_for_slot(env, slot_index, database, body.len());
        if kind == Kind::Take {
            let request = TakeRequest { slot_index, database, source, body, oom_error };
            return (run_take_request(self, env, request, reply), None);
        }
        if kind == Kind::Internal && database == Database::SYSTEM {
            charge_pattern_matching(self, &env.context, slot_index, body.len());
        }
        if let Some(standing) = self.observers.standing.as_mut().filter(|_| kind == Kind::Internal)
        {
            standing.on_internal_command(slot, database, body);
        }
        env.context.sample_request(database, kind, body);
        self.scripts.now = env.context.now.moment;
        let mut spans = std::mem::take(&mut self.scratch.argument_spans);
        let awaited = self.replicas.mutate_and_replicate(env, slot_index, |keyspace| {
            keyspace.select(database);
            Execution {
                slot,
                body,
                oom_error,
                argument_spans: &mut spans,
                scripts: &mut self.scripts,
            }
            .run(kind.into(), keyspace, reply);
            if !self.scripts.published.is_empty() {
                self.marker_writer.mark(keyspace, self.scripts.published.messages());
            }
        });
        self.end_execution(&mut env.context);
        self.scratch.recycle_spans(spans);
        if kind == Kind::Internal {
            self.participants.age_watches_if_over_limit(&mut self.replicas, slot_index);
        }
        // The read may have deleted an expired key, and messages keep their order with writes.
        let is_independent = is_independent
            && self.scripts.published.is_empty()
            && self.is_independent_read(&env.context, slot, (kind, body));
        (awaited.filter(|_| !is_independent), oom_error)
    }

    /// Runs a script in a slot that allows the [fast path](crate::shard::replicas::fast_path) for
    /// writes. Returns the version that its messages must wait for, if any.
    pub(crate) fn run_fast_path_script(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        text: &[u8],
        args: &Args<'_>,
        limits: ScriptLimits,
        reply: &mut Reply<'_>,
    ) -> Option<Version> {
        let awaited = self.replicas.mutate_and_replicate(env, slot_index, |keyspace| {
            self.scripts.run(text, args, limits, keyspace, reply);
            if !self.scripts.published.is_empty() {
                self.marker_writer.mark(keyspace, self.scripts.published.messages());
            }
        });
        self.end_execution(&mut env.context);
        awaited
    }

    /// Runs a script that declares no keys until it accesses one, and returns that key's slot. The
    /// script has had no effect yet, and restarts there. A script that uses no key has replied.
    pub(crate) fn run_script_until_first_key(
        &mut self,
        context: &mut Context,
        text: &[u8],
        args: &Args<'_>,
        (database, only_reads): (Database, bool),
        reply: &mut Reply<'_>,
    ) -> Option<Slot> {
        let (mut empty_tables, limits) =
            (Tables::new(), ScriptLimits { slot: None, only_reads, oom_error: None });
        let Context { command_settings, hasher, now, .. } = context;
        let mut keyspace =
            command_settings.open(&mut empty_tables, *hasher, now.wall, Version::ZERO, None);
        keyspace.select(database);
        let slot = self.scripts.run(text, args, limits, &mut keyspace, reply);
        // Only a leader publishes for a script, so a script without keys runs again in some slot.
        let slot = slot.or(self.scripts.published.take().first().map(|it| slot_of(&it.channel)));
        self.end_execution(context);
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use piccolo_resp::value;
    use piccolo_schema::link::{Fetch, RequestKind};
    use piccolo_schema::time::{Moment, Now};

    use crate::shard::mesh::work::ReturnAddress;
    use crate::shard::protocol;
    use crate::shard::testing::{LinkResponse, NO_REQUEST, leader, link_responses, serve, work};

    /// The client already got UNKNOWN, so the request must not take effect later.
    #[test]
    fn a_request_past_its_deadline_is_not_executed() {
        let now = Now { moment: Moment(1_000_000), ..Now::default() };
        let mut shard = leader(now);
        let mut keys_after = |until: Moment| {
            let body = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
            let mut set = work(b"k", RequestKind::Command, body);
            set.head.deadline = until;
            serve(&mut shard, NO_REQUEST, &set);
            shard.env.context.counters.entry_and_byte_totals.led()
        };
        assert_eq!(keys_after(now.moment), 0);
        assert_eq!(keys_after(now.moment + Duration::from_millis(1)), 1);
    }

    /// An oversized frame would close the link, and fail the other requests on it.
    #[test]
    fn a_reply_longer_than_a_frame_is_an_error_and_the_link_stays() {
        let now = Now { moment: Moment(1_000_000), ..Now::default() };
        let mut shard = leader(now);
        let set = protocol::encode_command(&[b"SET", b"k", &vec![b'x'; 40 << 20]]);
        serve(&mut shard, NO_REQUEST, &work(b"k", RequestKind::Command, &set));
        let connection_id = shard.accept_link();
        let twice =
            [protocol::encode_command(&[b"GET", b"k"]), protocol::encode_command(&[b"GET", b"k"])]
                .concat();
        let requests = [
            (RequestKind::Command, protocol::encode_command(&[b"MGET", b"k", b"k"])),
            (RequestKind::Unit, twice),
        ];
        for (id, (kind, body)) in requests.iter().enumerate() {
            serve(
                &mut shard,
                ReturnAddress::Link(connection_id, id as u64),
                &work(b"k", *kind, body),
            );
        }
        let mut responses = link_responses(&mut shard, connection_id);
        shard.env.peers.on_fetch(connection_id, Fetch { id: 1, wanted: true });
        responses.extend(link_responses(&mut shard, connection_id));
        let [
            LinkResponse::Reply(0, many),
            LinkResponse::Offer(1, _),
            LinkResponse::Reply(1, transaction),
        ] = &responses[..]
        else {
            panic!("{} responses", responses.len())
        };
        assert!(many.starts_with(b"-ERR the reply of 83886"), "{}", many.escape_ascii());
        let items: Vec<&[u8]> = value::array_items(transaction).unwrap().collect();
        assert_eq!((items.len(), items[0][0], items[1][0]), (2, b'$', b'-'));
    }
}
