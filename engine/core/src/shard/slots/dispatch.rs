//! Passes the requests that are no commands to their features.

use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::batch_step::{Replace, Replaced};

use super::Slots;
use crate::shard::env::ShardEnv;
use crate::shard::features::backup::leader::Backups;
use crate::shard::features::blocking::leader::holds::do_locks_delay_take;
use crate::shard::features::messaging::leader::{ClientsRequest, add_standing_request};
use crate::shard::features::transactions::leader::Participant;
use crate::shard::mesh::work::{PostponedRequest, Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::direct::{Direct, READY};
use crate::shard::protocol::step::{Commands, Condition, Run, RunMode, Step, StepAnswer};
use crate::shard::protocol::{Kind, backup, with_args};

impl Slots {
    /// Handles a request that is addressed to this shard itself, or queues it for the `clients`
    /// part.
    #[inline(never)]
    pub(crate) fn serve_direct(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let source = work.head.source;
        let Some(direct) = Direct::decode(work.body) else {
            return self.serve_message(env, work, requester);
        };
        let for_clients = || ClientsRequest { source, requester, body: work.body.to_vec() };
        if matches!(
            direct,
            Direct::Announce { .. } | Direct::ListClients { .. } | Direct::KillClients { .. }
        ) {
            return self.server_requests.push(for_clients());
        }
        env.context.uses_messaging |= !matches!(
            direct,
            Direct::ActivityQuery
                | Direct::ActivityReport { .. }
                | Direct::Fsync
                | Direct::Users { .. }
                | Direct::Settings { .. }
        );
        match direct {
            Direct::ActivityQuery => env.context.on_activity_message(source.node, None),
            Direct::ActivityReport { report } => {
                env.context.on_activity_message(source.node, Some(report.items));
            }
            Direct::Users { .. } => {
                env.context.users.is_active = true;
                self.user_requests.push(for_clients());
            }
            Direct::Settings { .. } => env.reply(requester, &answer_settings(env, work.body)),
            Direct::Ping => env.reply(requester, READY),
            Direct::Fsync => self.backups.fsyncs.request(&mut self.replicas, env, requester),
            Direct::Libraries { .. } => {
                self.library_leases.on_message(&mut env.context, source, work.body);
            }
            Direct::Cancel { id } => {
                if let Some(standing) = &mut self.observers.standing {
                    standing.remove((source.node, source.shard, id));
                }
            }
            Direct::Wait { .. }
            | Direct::WaitAndHold { .. }
            | Direct::Track { .. }
            | Direct::Prefix { .. } => {
                add_standing_request(self, env, &work.head, direct, requester);
            }
            _ => self.clients_requests.push_back(for_clients()),
        }
    }

    /// Executes a step of a transaction across slots.
    #[inline(never)]
    pub(super) fn execute_step(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let Some(step) = Step::decode(work.body) else {
            return env.reply(requester, MALFORMED_REQUEST);
        };
        match step {
            Step::Submit(commands) => {
                let origin = work.head.peer_write(commands.body.len(), requester);
                return self.submissions.add(env, &work.head, &commands, requester, origin);
            }
            Step::Publish { leaderships, body } => {
                let head = SlotRequestHeader { kind: Kind::Transaction, ..work.head };
                self.observers.publications.leaderships_of_step = leaderships;
                self.execute_part(
                    env,
                    slot_index,
                    work,
                    &SlotWorkRequest { head, body },
                    requester,
                );
                return self.observers.publications.leaderships_of_step.clear();
            }
            _ if self.is_skipped(env, &step, work.head.slot) => {
                return env.reply(requester, StepAnswer::Skipped.encode());
            }
            Step::Run(Run { mode: RunMode::Unlocked, .. })
                if do_locks_delay_take(self, env, work.head.slot) =>
            {
                return env.reply(requester, StepAnswer::Conflict.encode());
            }
            _ => {}
        }
        let Self { replicas, scripts, participants, backups, .. } = self;
        if matches!(step, Step::Commit { .. }) && backups.hold_commit(replicas, work, requester) {
            return;
        }
        replicas.checkpoint_if_unlogged(slot_index);
        let Step::Try(Commands { kind, body, condition, .. }) = step else {
            let slot = work.head.slot;
            return Participant { participants, replicas, scripts, env, slot, slot_index }
                .execute_step(&work.head, step, requester);
        };
        let head = SlotRequestHeader { kind: Kind::of(kind, body), ..work.head };
        if !head.kind.is_from_client() {
            return env.reply(requester, MALFORMED_REQUEST);
        }
        scripts.allow_restart();
        let commands = &SlotWorkRequest { head, body };
        let is_executed = self.execute_part(env, slot_index, work, commands, requester);
        if is_executed && let Condition::InSequence(position) = condition {
            self.sequences.on_executed(position, env.context.now.moment, head.deadline);
        }
    }

    /// Executes a step for a slot of this shard without a request, unless it might have to wait.
    pub(crate) fn replace_at_once(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        step: &Replace<'_>,
    ) -> Option<Replaced> {
        self.backups_with_leader(env, slot).1.replace_at_once(step)
    }

    /// Whether a step has a condition that is not met.
    fn is_skipped(&mut self, env: &mut ShardEnv, step: &Step<'_>, slot: Slot) -> bool {
        match *step {
            Step::Run(Run { id, commands, .. }) => {
                commands.condition == Condition::NoBlockedClient
                    && self.backups_with_leader(env, slot).1.has_blocked_client(id)
            }
            Step::Try(Commands { condition: Condition::InSequence(position), .. }) => {
                !self.sequences.is_next(position)
            }
            _ => false,
        }
    }

    /// Executes a request of a backup or a restore.
    #[cold]
    pub(super) fn execute_backup_request(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let (backups, mut leader) = self.backups_with_leader(env, work.head.slot);
        if let Some(request) = backup::decode_merge(work.body) {
            leader.replicas.checkpoint_if_unlogged(slot_index);
            return backups.merges.execute(&mut leader, &work.head, &request, requester);
        }
        let Some(request) = backup::decode(work.body) else {
            return env.reply(requester, MALFORMED_REQUEST);
        };
        leader.replicas.checkpoint_if_unlogged(slot_index);
        backups.execute(&mut leader, &work.head, &request, requester);
        self.resume_held_commits(env);
    }

    /// Splits the borrow: the state of backups, and this shard as the leader of `slot`.
    pub(super) fn backups_with_leader<'a>(
        &'a mut self,
        env: &'a mut ShardEnv,
        slot: Slot,
    ) -> (&'a mut Backups, Participant<'a>) {
        let slot_index = self.slot_index(slot);
        let Self { replicas, scripts, participants, backups, .. } = self;
        (backups, Participant { participants, replicas, scripts, env, slot, slot_index })
    }

    /// Serves the `Commit` steps that have waited for the end of a backup's cut.
    pub(super) fn resume_held_commits(&mut self, env: &mut ShardEnv) {
        for commit in self.backups.take_released_commits(&self.replicas) {
            self.serve_again(env, &commit);
        }
    }

    pub(super) fn serve_again(&mut self, env: &mut ShardEnv, request: &PostponedRequest) {
        let work = SlotWorkRequest { head: request.head, body: &request.body };
        self.serve(env, &work, request.requester);
    }
}

/// Passes a peer's report to the replica of the stored settings.
fn answer_settings(env: &ShardEnv, report: &[u8]) -> Vec<u8> {
    let answer = env.context.users.shared.settings.with_replica(|replica| {
        with_args(report, |args| replica.on_request(args, env.context.now.moment))
    });
    answer.flatten().unwrap_or_else(|| MALFORMED_REQUEST.to_vec())
}
