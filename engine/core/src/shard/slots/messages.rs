//! Answers the requests that are [`ShardMessage`]s.

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::shard_sweep::SweepRead;
use piccolo_schema::shard_message::{CommitStep, Question, ShardMessage, SlotAnswers, SlotQuery};

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::features::blocking::leader::peeks::peek_keys;
use crate::shard::features::blocking::leader::rounds::add_round_request;
use crate::shard::features::keyspace::leader::sweeps::{count_keys, list_keys, sweep_shard};
use crate::shard::features::messaging::leader::{ClientsRequest, add_wait_in_slots};
use crate::shard::features::pubsub::leader::resubscription::end_resubscription;
use crate::shard::features::transactions::leader::locks::renew_all;
use crate::shard::mesh::work::{Requester, RequestingShard, SlotWorkRequest};
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::{Answer, MALFORMED_REQUEST};
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::AttemptId;

impl Slots {
    /// Answers a [question about many slots](crate::shard::runtime::shard_query).
    pub(crate) fn answer_query(&mut self, env: &mut ShardEnv, query: &SlotQuery) -> SlotAnswers {
        let answers = match query.question {
            // A count without a list. Only release 0.7.0 sends this.
            Question::Count => Some(count_keys(self, &env.context, query)),
            Question::List => list_keys(self, env, query),
            Question::Peek | Question::CheckEmpty | Question::ConfirmEmpty => {
                peek_keys(self, env, query)
            }
            _ => None,
        };
        answers.unwrap_or_default()
    }

    /// Executes a request, and returns its answer; `None` if it is no request. `led_slot` is the
    /// slot that this shard serves as its leader, or `None` for a direct request.
    fn answer_message(
        &mut self,
        env: &mut ShardEnv,
        request: ShardMessage,
        led_slot: Option<Slot>,
    ) -> Option<ShardMessage> {
        Some(match (request, led_slot) {
            (ShardMessage::EndRestore(id), Some(slot)) => {
                let (backups, mut leader) = self.backups_with_leader(env, slot);
                ShardMessage::RestoreEnded(backups.end_restore(&mut leader, id))
            }
            (ShardMessage::RenewLocks(id), None) => {
                renew_all(&mut self.replicas, AttemptId(id), env.context.now.moment);
                ShardMessage::LocksRenewed
            }
            _ => return None,
        })
    }

    #[inline(never)]
    pub(super) fn execute_commit_step(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let Some(ShardMessage::CommitStep(id, step)) = ShardMessage::decode(work.body) else {
            return env.reply(requester, MALFORMED_REQUEST);
        };
        let (backups, mut leader) = self.backups_with_leader(env, work.head.slot);
        // After this step the client may get its reply, so a backup would have to wait.
        let may_commit =
            matches!(step, CommitStep::Stage { decision_slot, .. } if decision_slot == leader.slot);
        if !(may_commit && backups.hold_commit(leader.replicas, work, requester)) {
            leader.replicas.checkpoint_if_unlogged(leader.slot_index);
            leader.execute_commit_step(&work.head, AttemptId(id), step, requester);
        }
    }

    /// As for a command, a leader refuses a write during a disk fault, and its answer waits until
    /// the slot's changes are committed.
    #[inline(never)]
    pub(super) fn serve_message(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let led_slot = (work.head.kind == Kind::Message).then_some(work.head.slot);
        let slot_index = self.slot_index(work.head.slot);
        if let Some(slot) = led_slot {
            self.checkpoint_if_unlogged(slot_index);
            if let Some(failure) = self.refusal_of_writes(env, slot).filter(|_| work.writes()) {
                return env.answer(requester, Answer::Failure(&failure.reply));
            }
        }
        let sender = ShardAddress { node: work.head.source.node, shard: work.head.source.shard };
        let answer = match ShardMessage::decode(work.body) {
            Some(ShardMessage::PermitRequest(request)) if led_slot.is_none() => {
                return self.on_permit_request(env, sender, &request);
            }
            Some(ShardMessage::PermitGrant(grant)) if led_slot.is_none() => {
                return self.on_permit_grant(env.context.now.moment, sender, &grant);
            }
            Some(
                it @ (ShardMessage::RenewRequest(_)
                | ShardMessage::KillScripts { .. }
                | ShardMessage::Quiesce(_)),
            ) => {
                return self.submissions.add_message(env, it, work.head.source.node, requester);
            }
            Some(
                ShardMessage::CheckReadOnly { .. }
                | ShardMessage::MissedMessages { .. }
                | ShardMessage::MissedEvents(_),
            ) if led_slot.is_none() => {
                env.context.uses_messaging = true;
                let (source, body) = (work.head.source, work.body.to_vec());
                return self.clients_requests.push_back(ClientsRequest { source, requester, body });
            }
            Some(
                ShardMessage::PauseClients { .. }
                | ShardMessage::RestartPause { .. }
                | ShardMessage::UnpauseClients,
            ) if led_slot.is_none() => {
                let (source, body) = (work.head.source, work.body.to_vec());
                return self.server_requests.push(ClientsRequest { source, requester, body });
            }
            Some(ShardMessage::CacheReport(report)) if led_slot.is_none() => {
                let (cache, now) = (env.context.cache.as_ref(), env.context.now.moment);
                let answer =
                    cache.and_then(|it| it.shared.with_replica(|it| it.on_request(*report, now)));
                answer.map(|it| ShardMessage::CacheReport(it.into()))
            }
            Some(ShardMessage::LostSlots(query)) if led_slot.is_none() => {
                Some(ShardMessage::LostSlots(self.answer_lost_slots(env, sender.node, query)))
            }
            Some(ShardMessage::WatchedKeys(keys)) if led_slot.is_none() => {
                self.receive_watch_records(slot_index, &keys);
                return self.participants.age_watches_if_over_limit(&mut self.replicas, slot_index);
            }
            Some(ShardMessage::KeysUsed(database, keys)) if led_slot.is_none() => {
                return self.count_reported_uses(&env.context, database, &keys);
            }
            Some(ShardMessage::QuerySlots(query)) if led_slot.is_none() => {
                return self.serve_query(env, &query, (work.head.source, requester));
            }
            Some(ShardMessage::Sweep(sweep)) if led_slot.is_none() => {
                if let SweepRead::Keys(pattern) = &sweep.read
                    && work.head.source != env.request_source()
                {
                    env.context.slowlog.served(&Internal::Keys { pattern }.encode());
                }
                Some(ShardMessage::Swept(sweep_shard(self, env, &sweep)))
            }
            Some(ShardMessage::EndResubscription(era)) => {
                led_slot.map(|slot| end_resubscription(self, env, (slot, era), sender))
            }
            Some(ShardMessage::Code(message)) if led_slot.is_none() => {
                Some(ShardMessage::Code(self.code_copy.handle(message)))
            }
            request => request.and_then(|it| self.answer_message(env, it, led_slot)),
        };
        let reply = answer.map_or_else(|| MALFORMED_REQUEST.to_vec(), |it| it.encode());
        match led_slot.and_then(|_| self.mutate_and_replicate(env, slot_index, |_| {})) {
            Some(version) => self.reply_when_committed(slot_index, version, requester, &reply),
            None => env.reply(requester, &reply),
        }
    }

    fn refusal_of_writes(&self, env: &ShardEnv, slot: Slot) -> Option<Failure> {
        match self.disk_fault(env, slot) {
            Some(fault) => Some(Cause::Refused(Reason::Disk).with(fault.text())),
            None => {
                Some(Cause::Refused(Reason::ReadOnly).with(self.read_only_error(&env.context)?))
            }
        }
    }

    /// Answers a query now, or once what it waits for has happened.
    fn serve_query(
        &mut self,
        env: &mut ShardEnv,
        query: &SlotQuery,
        from: (RequestingShard, Requester),
    ) {
        match query.question {
            Question::Wait { waited_micros } => {
                add_wait_in_slots(self, env, from, query, waited_micros);
            }
            Question::Hold | Question::LockRounds => {
                let (source, requester) = from;
                add_round_request(self, env, source, requester, query);
            }
            _ => {
                if !query.command.is_empty() {
                    env.context.slowlog.served(&query.command);
                }
                let answers = ShardMessage::SlotAnswers(self.answer_query(env, query));
                env.reply(from.1, &answers.encode());
            }
        }
    }
}
