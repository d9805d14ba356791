//! Answers to steps that wait until the slot's state can no longer be lost.
//!
//! They wait for a majority whatever `--acks` says, and most of them for an fsync even with `--sync
//! everysec`. Slots lose different tails in a power cut, which would otherwise tear a transaction.

use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::time::Moment;
use piccolo_wal::SyncPolicy;

use super::Participant;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::{Requester, SlotRequestHeader};
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::step::{AttemptId, StepAnswer};

/// How long a step of the first phase waits before it is answered with `Running`. The coordinator
/// then renews its other locks, long before they time out, and sends `AwaitVote`.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long an answer waits for the voters beyond a majority.
const ALL_VOTERS_WAIT_MAX: Duration = Duration::from_millis(250);

/// What must be true of the slot's last change before an answer is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Durability {
    /// The answer is sent at once.
    None,
    /// A majority has it. With `--sync always`, this node's disk has it too.
    Committed,
    /// It is durable on a majority, which includes this node unless all voters are durable voters.
    Synced,
    /// The same for an earlier change, whose fsyncs this leader has requested.
    SyncedUpTo(Version),
    /// As `Synced`, and the other reachable voters have it too, or have had time for it.
    SyncedAndReplicated,
}

/// An answer to a step of two-phase commit, held until the slot's last change is durable.
#[derive(Debug)]
struct PendingVote {
    slot: Slot,
    /// The era and term in which this node led the slot when it executed the step.
    leadership: (Era, Term),
    /// The change that must be committed before the answer is sent; zero once it is.
    version: Version,
    /// The commit must be by a durable majority.
    needs_durable_commit: bool,
    sync: FsyncState,
    /// A change for which all reachable voters are awaited, and until when.
    awaited_from_all: Option<(Version, Moment)>,
    /// The request's deadline. If the answer still waits then, the outcome is sent as unknown.
    deadline: Moment,
    /// `None` between a `Running` and the next `AwaitVote`.
    requester: Option<Requester>,
    answer: &'static [u8],
    /// For a step of the first phase: its attempt, and when it is answered with `Running`.
    progress: Option<(AttemptId, Moment)>,
}

/// The progress of the fsync that a held answer waits for.
#[derive(Clone, Copy, Debug)]
enum FsyncState {
    NotNeeded,
    /// The WAL does not have the slot's last change yet, or no fsync is requested.
    ToRequest,
    /// For the block with this sequence number.
    Requested(u64),
    /// It suffices that the kernel has the block with this sequence number.
    AwaitsWrite(u64),
}

/// The answers to steps that wait for a commit or an fsync.
#[derive(Debug, Default)]
pub(crate) struct PendingVotes {
    waiting: Vec<PendingVote>,
}

impl Participant<'_> {
    /// Sends a step's answer once the slot's last change has the given `durability`. For a step
    /// of the first phase, `voting` is its attempt.
    pub(crate) fn answer_when_durable(
        &mut self,
        &SlotRequestHeader { slot, deadline, .. }: &SlotRequestHeader,
        requester: Requester,
        answer: &'static [u8],
        durability: Durability,
        voting: Option<AttemptId>,
    ) {
        let Self { participants, replicas, env, slot_index, .. } = self;
        let Some(group) = replicas.group(slot).filter(|_| durability != Durability::None) else {
            return env.reply(requester, answer);
        };
        let must_sync = durability != Durability::Committed;
        // A power cut leaves a prefix of one shard's WAL, so one shard alone needs no fsync.
        let has_one_wal = env.context.shards == 1 && env.context.members.nodes.len() <= 1;
        let policy = replicas.feed.disk.as_ref().map(|disk| disk.wal.policy);
        // Any majority of durable voters has the change after a power cut, so a slow disk here need
        // not delay the answer. Other voters acknowledge what they have only in memory.
        let disks = &env.context.conditions.disks;
        let needs_own_fsync = || {
            let is_durable = |voter: &NodeId| disks.of(*voter).is_some_and(|disk| disk.keeps_votes);
            !has_one_wal && (group.is_alone() || !group.config().voters.iter().all(is_durable))
        };
        let sync = match policy {
            Some(SyncPolicy::Always) => FsyncState::ToRequest,
            Some(SyncPolicy::EverySecond) if must_sync && needs_own_fsync() => {
                FsyncState::ToRequest
            }
            _ => match replicas.feed.disk.as_ref().map(|disk| &disk.wal) {
                Some(wal) if wal.last_stored_version(slot).is_some() => {
                    FsyncState::AwaitsWrite(wal.last_nonempty_block_seq())
                }
                _ => FsyncState::NotNeeded,
            },
        };

        // A later leader may replace the change, so only a commit in this term counts.
        let leadership = (group.era(), group.term());
        let version =
            if let Durability::SyncedUpTo(version) = durability { version } else { group.last() };
        let needs_durable_commit =
            must_sync && policy != Some(SyncPolicy::Never) && !group.is_alone();
        let awaited_from_all = (durability == Durability::SyncedAndReplicated)
            .then(|| (version, env.context.now.moment + ALL_VOTERS_WAIT_MAX));
        if needs_durable_commit && version == group.last() {
            replicas.with_group_then_run_effects(env, *slot_index, |group, _, out| {
                group.request_fsyncs(out);
            });
        }

        // `try_to_send` checks all this now, and again in each turn.
        let progress = voting.map(|id| (id, env.context.now.moment + PROGRESS_INTERVAL));
        let requester = Some(requester);
        let mut vote = PendingVote {
            slot,
            leadership,
            version,
            needs_durable_commit,
            sync,
            awaited_from_all,
            deadline,
            requester,
            answer,
            progress,
        };
        if !try_to_send(replicas, env, &mut vote) {
            participants.votes.waiting.push(vote);
        }
    }

    /// Executes `AwaitVote`: the request takes the place of the one that got `Running`. It waits
    /// for the same change and fsync, since on a busy slot the newest ones are never durable.
    pub(super) fn await_vote(
        &mut self,
        head: &SlotRequestHeader,
        requester: Requester,
        id: AttemptId,
    ) {
        let is_awaited = |vote: &&mut PendingVote| {
            vote.slot == head.slot && vote.progress.is_some_and(|(voting, _)| voting == id)
        };
        let Some(vote) = self.participants.votes.waiting.iter_mut().rfind(is_awaited) else {
            return self.env.reply(requester, StepAnswer::Lost.encode());
        };
        vote.deadline = head.deadline;
        vote.progress = Some((id, self.env.context.now.moment + PROGRESS_INTERVAL));
        // The forwarder repeats a step whose link has closed.
        if let Some(earlier) = vote.requester.replace(requester) {
            self.env.reply(earlier, StepAnswer::Running.encode());
        }
    }
}

impl PendingVotes {
    /// Sends each held answer whose outcome is now known, and keeps the others.
    #[inline]
    pub(crate) fn send_durable(&mut self, replicas: &mut Replicas, env: &mut ShardEnv) {
        if !self.waiting.is_empty() {
            self.waiting.retain_mut(|vote| !try_to_send(replicas, env, vote));
        }
    }
}

/// Answers if the outcome is known, or will never be. Returns whether the vote is finished.
#[inline(never)]
fn try_to_send(replicas: &mut Replicas, env: &mut ShardEnv, vote: &mut PendingVote) -> bool {
    let PendingVote { slot, leadership, version, deadline, requester, answer, .. } = *vote;
    let now = env.context.now.moment;
    let Some(requester) = requester else { return deadline <= now };

    // First, has a majority committed the change in the term of the step?
    let (era, term) = leadership;
    let group = replicas.group(slot).filter(|group| group.era() == era);
    // The acknowledgement that commits the change can also complete a leader transfer.
    let has_resigned = group.is_some_and(|group| group.has_resigned(term));
    let group = group.filter(|group| group.term() == term);
    let commit = if vote.needs_durable_commit { Group::durable_commit } else { Group::committed };
    let is_committed = group.is_some_and(|group| group.is_alone() || commit(group) >= version);
    let is_leader = group.is_some_and(Group::is_leader);
    let awaits_voter = group.zip(vote.awaited_from_all).is_some_and(|(group, (version, until))| {
        let keeps_up = |node| group.is_synced(node) && env.peers.is_reachable(node);
        now < until && group.voters_lacking(version).any(keeps_up)
    });

    // Second, is the change on this node's disk, if it has to be?
    if let Some(wal) = replicas.feed.disk.as_mut().map(|disk| &mut disk.wal) {
        match vote.sync {
            FsyncState::ToRequest if wal.is_unlogged(slot) => wal.prioritize_checkpoint(slot),
            FsyncState::ToRequest => vote.sync = FsyncState::Requested(wal.request_sync()),
            FsyncState::AwaitsWrite(block_seq) if wal.has_written(block_seq) => {
                vote.sync = FsyncState::NotNeeded;
            }
            FsyncState::Requested(_) | FsyncState::AwaitsWrite(_) | FsyncState::NotNeeded => {}
        }
        if matches!(vote.sync, FsyncState::Requested(block_seq) if wal.has_synced(block_seq)) {
            vote.sync = FsyncState::NotNeeded;
        }
    }
    let is_durable = matches!(vote.sync, FsyncState::NotNeeded);
    if is_committed || has_resigned {
        vote.version = Version::ZERO;
    }

    // A leader that is deposed before the commit cannot tell whether its successor has the change.
    let is_deposed = vote.version != Version::ZERO && !is_leader;
    if vote.version == Version::ZERO && is_durable && !awaits_voter {
        env.reply(requester, answer);
    } else if is_deposed || deadline <= now {
        env.answer(requester, Answer::Unknown);
    } else {
        if vote.progress.is_some_and(|(_, reported_at)| reported_at <= now) {
            env.reply(requester, StepAnswer::Running.encode());
            vote.requester = None;
        }
        return false;
    }
    true
}
