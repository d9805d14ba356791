//! Answers to steps that wait until the slot's state can no longer be lost.
//!
//! They wait for a majority whatever `--acks` says, and most of them for an fsync even with `--sync
//! everysec`. Slots lose different tails in a power cut, which would otherwise tear a transaction.

use std::time::Duration;

use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::link::Outcome;
use piccolo_schema::time::Moment;
use piccolo_wal::SyncPolicy;

use crate::shard::env::ShardEnv;
use crate::shard::mesh::answers::Answer;
use crate::shard::mesh::work::{Requester, SlotRequestHeader};
use crate::shard::slots::Slots;
use crate::shard::task::step::RUNNING;

/// How long the answer to a large `Prepare` waits before it is `RUNNING`. The coordinator then
/// renews its other locks, long before they time out.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// What must be true of the slot's last change before an answer is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Durability {
    /// The answer is sent at once.
    None,
    /// A majority has it. With `--sync always`, this node's disk has it too.
    Committed,
    /// A majority has it, and so has this node's disk.
    Synced,
    /// As `Synced`, but the answer is `RUNNING` if that takes [`PROGRESS_INTERVAL`].
    SyncedOrRunning,
}

/// An answer to a step of two-phase commit, held until the slot's last change is durable.
#[derive(Debug)]
pub(super) struct PendingVote {
    slot: Slot,
    /// The era and term in which this node led the slot when it executed the step.
    leadership: (Era, Term),
    /// The change that must be committed before the answer is sent; zero once it is.
    version: Version,
    sync: FsyncState,
    /// The request's deadline. If the answer still waits then, the outcome is sent as unknown.
    deadline: Moment,
    /// When `RUNNING` is sent in place of the answer.
    reports_progress_at: Moment,
    requester: Requester,
    answer: &'static [u8],
}

/// The progress of the fsync that a held answer waits for.
#[derive(Clone, Copy, Debug)]
enum FsyncState {
    NotNeeded,
    /// The WAL does not have the slot's last change yet, or no fsync is requested.
    ToRequest,
    /// For the block with this sequence number.
    Requested(u64),
}

impl Slots {
    /// Sends a step's answer once the slot's last change has the given `durability`.
    pub(super) fn answer_when_durable(
        &mut self,
        env: &mut ShardEnv,
        &SlotRequestHeader { slot, deadline, .. }: &SlotRequestHeader,
        requester: Requester,
        answer: &'static [u8],
        durability: Durability,
    ) {
        let Some(group) = self.group(slot).filter(|_| durability != Durability::None) else {
            return env.reply(requester, answer);
        };
        // A power cut leaves a prefix of one shard's WAL, so one shard alone needs no fsync.
        let has_one_wal = env.context.shards == 1 && env.context.members.nodes.len() <= 1;
        let sync = match self.feed.disk.as_ref().map(|disk| disk.wal.policy) {
            Some(SyncPolicy::Always) => FsyncState::ToRequest,
            Some(SyncPolicy::EverySecond)
                if durability != Durability::Committed && !has_one_wal =>
            {
                FsyncState::ToRequest
            }
            _ => FsyncState::NotNeeded,
        };
        let (leadership, version) = ((group.era(), group.term()), group.last());
        let reports_progress_at = match durability {
            Durability::SyncedOrRunning => env.context.now.moment + PROGRESS_INTERVAL,
            _ => Moment::NEVER,
        };
        let mut vote = PendingVote {
            slot,
            leadership,
            version,
            sync,
            deadline,
            reports_progress_at,
            requester,
            answer,
        };
        if !self.try_to_send(env, &mut vote) {
            self.participants.pending_votes.push(vote);
        }
    }

    /// Sends the held answers to transaction steps whose changes are now committed and durable.
    #[inline]
    pub(crate) fn send_durable_votes(&mut self, env: &mut ShardEnv) {
        if !self.participants.pending_votes.is_empty() {
            self.check_pending_votes(env);
        }
    }

    /// Sends each held answer whose outcome is now known, and keeps the others.
    #[inline(never)]
    fn check_pending_votes(&mut self, env: &mut ShardEnv) {
        let mut votes = std::mem::take(&mut self.participants.pending_votes);
        votes.retain_mut(|vote| !self.try_to_send(env, vote));
        self.participants.pending_votes = votes;
    }

    /// Answers if the outcome is known, or will never be. Returns whether it has answered.
    fn try_to_send(&mut self, env: &mut ShardEnv, vote: &mut PendingVote) -> bool {
        let PendingVote { slot, leadership, version, deadline, requester, answer, .. } = *vote;
        let group = self.group(slot).filter(|it| (it.era(), it.term()) == leadership);
        let is_committed = group.is_some_and(|it| it.is_alone() || it.committed() >= version);
        let is_leader = group.is_some_and(piccolo_ring::group::Group::is_leader);
        if let Some(wal) = self.feed.disk.as_mut().map(|disk| &mut disk.wal) {
            match vote.sync {
                FsyncState::ToRequest if wal.is_unlogged(slot) => wal.prioritize_checkpoint(slot),
                FsyncState::ToRequest => vote.sync = FsyncState::Requested(wal.request_sync()),
                FsyncState::Requested(_) | FsyncState::NotNeeded => {}
            }
            if matches!(vote.sync, FsyncState::Requested(block_seq) if wal.has_synced(block_seq)) {
                vote.sync = FsyncState::NotNeeded;
            }
        }
        let is_durable = matches!(vote.sync, FsyncState::NotNeeded);
        // A leader transfer ends the term only after all changes are committed.
        if is_committed {
            vote.version = Version::ZERO;
        }
        if vote.version == Version::ZERO && is_durable {
            env.reply(requester, answer);
        } else if vote.version != Version::ZERO && !is_leader || deadline <= env.context.now.moment
        {
            env.answer(requester, Answer::Outcome(Outcome::Unknown));
        } else if vote.reports_progress_at <= env.context.now.moment {
            env.reply(requester, RUNNING);
        } else {
            return false;
        }
        true
    }
}
