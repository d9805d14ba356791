//! A slot's part in a parallel commit: all slots store their intents at once. The client gets its
//! reply once each intent is on a majority. As with a SET, a power cut can undo that until all are
//! durable. The numbered rules are those of "Parallel commit" in
//! `docs/internals/two-phase-commit.md`.
//!
//! | step | answers |
//! |---|---|
//! | `Stage` | `Wrote` if the intent is committed, `Done` if it is durable too, `Lost`, `Skipped` |
//! | `Check` | `Done` if the intent is durable, `Running` if it may still come, or else `Lost` |
//! | `Decide`, `Cancel` | `Done` if the attempt has committed, `Lost` if it is unknown |
//! | `Cancel` | `Skipped` if this very step has aborted the attempt |

use piccolo_ring::group::Group;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::CommitStep;
use piccolo_wal::SyncPolicy;

use super::locks::{EmptyIntent, LockHolder, Locks};
use super::votes::Durability;
use super::{Participant, stored};
use crate::shard::context::Context;
use crate::shard::context::settings::Acks;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::{Requester, SlotRequestHeader};
use crate::shard::protocol::error_reply;
use crate::shard::protocol::step::AttemptId;
use crate::shard::protocol::step::Step;
use crate::shard::protocol::step::StepAnswer::{self, Done, Lost, Running, Skipped, Wrote};

/// A decision slot stages no more bytes: logging them twice would cost more than an fsync.
const STAGED_BYTES_MAX: usize = 1 << 20;

/// The answer to a step, and what that answer waits for.
pub(super) type Vote = (StepAnswer, Durability);

/// In a cache, a missing intent may have been lost with its slot, and so does not prove an abort.
pub(crate) fn is_supported(context: &Context) -> bool {
    !context.is_cache() && !context.switches.no_parallel_commit
}

/// Whether this shard leads a slot, and its changes are durable or probably only empty intents.
/// Staging a read there would keep the slot from ever being durable for the next transaction.
pub(crate) fn is_only_being_read(replicas: &Replicas, context: &Context, slot: Slot) -> bool {
    let has_empty_intent = || {
        Locks::of(&replicas.local_slots[replicas.slot_index(slot)])
            .is_some_and(|locks| !locks.empty_intents.is_empty())
    };
    replicas.shard_of(slot) == context.index
        && replicas.group(slot).is_some_and(|group| {
            group.is_leader() && (group.durable_commit() == group.last() || has_empty_intent())
        })
}

impl Participant<'_> {
    /// A disk fault refuses no step after `Stage`, since the client may have its reply by then.
    pub(crate) fn execute_commit_step(
        &mut self,
        head: &SlotRequestHeader,
        id: AttemptId,
        step: CommitStep,
        requester: Requester,
    ) {
        let voting =
            matches!(step, CommitStep::Stage { .. } | CommitStep::WritePage(_)).then_some(id);
        let vote = match step {
            CommitStep::Stage { step_count, decision_slot, other_slots } => {
                self.serve_woken_clients(id);
                if let Some(error) = self.write_refusal(id) {
                    return self.env.reply(requester, &error_reply(error));
                }
                self.stage(id, step_count, decision_slot, &other_slots)
            }
            CommitStep::WritePage(page) => match self.write_page(id, &page) {
                Ok(vote) => vote,
                Err(error) => return self.env.reply(requester, &error_reply(error)),
            },
            CommitStep::KeepLocks(channels) => {
                return self.keep_locks(head, id, channels, requester);
            }
            CommitStep::ReleaseUnconfirmed => (self.release_kept_locks(id), Durability::None),
            CommitStep::Check => self.check(id),
            CommitStep::Decide => match self.decide(id) {
                // `Status` gives the same answer, after the same fsyncs.
                (Done, _) if self.postpone(head, id, &Step::Status(id), requester) => return,
                vote => vote,
            },
            CommitStep::Cancel => self.cancel(id),
            CommitStep::Install => self.install(id),
            CommitStep::CheckEra(era) => (self.check_era(era), Durability::None),
            CommitStep::DeleteKeys => (self.delete_keys_of_intent(id), Durability::None),
        };
        self.end_step(head, requester, vote, voting);
    }

    /// Rule 4: takes no locks, so a slot that has neither locks nor an intent never gets that
    /// intent.
    fn stage(
        &mut self,
        id: AttemptId,
        step_count: u32,
        decision_slot: Slot,
        other_slots: &[Slot],
    ) -> Vote {
        let (now, is_supported) = (self.env.context.now.moment, is_supported(&self.env.context));
        let (decides, version) =
            (decision_slot == self.slot, self.replicas.group(self.slot).map(Group::next_version));
        let holder =
            self.locks().holder(id).filter(|holder| holder.steps.len() == step_count as usize);
        let Some(holder) = holder else { return (Lost, Durability::None) };
        holder.writes.release_savepoints();
        let bytes = holder.writes.records.len();
        holder.active_at = now;
        if decides && !(is_supported && (1..=STAGED_BYTES_MAX).contains(&bytes)) {
            return (Skipped, Durability::None);
        }
        (holder.decision_slot, holder.intent_version) = (Some(decision_slot), version);
        holder.staged_slots = other_slots.to_vec();
        let intent = stored::encode_intent(decision_slot, &holder.writes.records);
        if bytes == 0 {
            // Rule 3: without this intent, recovery could commit a write whose input a power cut
            // has lost.
            self.install(id);
        } else {
            self.mutate(|keyspace| {
                stored::put_intent(keyspace, id, &intent);
                if decides {
                    stored::put_staged(keyspace, id, other_slots);
                }
            });
        }
        self.vote_for_intent()
    }

    /// Under `everysec`, an intent is answered like a SET, while its fsyncs are under way.
    fn vote_for_intent(&mut self) -> Vote {
        let Self { participants, replicas, env, slot_index, .. } = self;
        participants.postponed_steps.make_due(env.context.now.moment);
        let policy = replicas.feed.disk.as_ref().map(|disk| disk.wal.policy);
        if policy != Some(SyncPolicy::EverySecond) || env.context.settings.acks != Acks::Majority {
            return (Done, Durability::Synced);
        }
        replicas.with_group_then_run_effects(env, *slot_index, |group, _, out| {
            if !group.is_alone() {
                group.request_fsyncs(out);
            }
        });
        (Wrote, Durability::Committed)
    }

    fn check(&mut self, id: AttemptId) -> Vote {
        let locks = self.locks();
        let version =
            match (locks.empty_intent(id).map(|intent| intent.intent_version), locks.holder(id)) {
                (Some(version), _) => version,
                (None, Some(holder)) if holder.decision_slot.is_some() => holder.intent_version,
                (None, Some(_)) => return (Running, Durability::None),
                // Rule 5: only this answer lets a recovery cancel the attempt.
                (None, None) => return (Lost, Durability::Synced),
            };
        (Done, version.map_or(Durability::Synced, Durability::SyncedUpTo))
    }

    fn decide(&mut self, id: AttemptId) -> Vote {
        if self.locks().holder(id).is_some_and(|holder| holder.is_staged())
            && let Some(holder) = self.unlock(id)
        {
            let other_slots = holder.staged_slots.clone();
            self.commit(holder, other_slots);
        }
        self.stored_outcome(id)
    }

    fn cancel(&mut self, id: AttemptId) -> Vote {
        if self.locks().holder(id).is_none() {
            return self.stored_outcome(id);
        }
        self.abort(id);
        // Rule 6: without the fsyncs, a power cut could bring the staged intent back after the
        // others are deleted.
        (Skipped, Durability::Synced)
    }

    fn stored_outcome(&mut self, id: AttemptId) -> Vote {
        if self.locks().has_decision(id) {
            (Done, Durability::Synced)
        } else {
            (Lost, Durability::None)
        }
    }

    /// Applies the writes and unlocks. Rule 8: the empty intent tells a recovery that this slot has
    /// voted.
    fn install(&mut self, id: AttemptId) -> Vote {
        if let Some(
            holder @ LockHolder { decision_slot: Some(decision_slot), intent_version, .. },
        ) = self.unlock(id)
        {
            self.apply_writes(holder, |keyspace| {
                stored::remove_intent(keyspace, id);
                stored::put_intent(keyspace, id, &stored::encode_intent(decision_slot, &[]));
            });
            let active_at = self.env.context.now.moment;
            self.locks().empty_intents.push(EmptyIntent {
                id,
                decision_slot,
                intent_version,
                active_at,
            });
        }
        (Done, Durability::None)
    }

    pub(super) fn remove_empty_intent(&mut self, id: AttemptId) {
        if self.locks().empty_intents.extract_if(.., |intent| intent.id == id).count() > 0 {
            self.mutate(|keyspace| stored::remove_intent(keyspace, id));
        }
    }
}
