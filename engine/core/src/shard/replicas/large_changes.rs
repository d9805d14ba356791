//! A follower [stages](StagedChange) a large change over many turns, and serves between them.
//!
//! The replica receives the append only afterwards, and applies it at once. So its position, its
//! entries and the WAL always agree. To the protocol, the append is merely late, or lost. The
//! slot's later appends wait behind it, but its other incoming messages do not.

use std::collections::{BTreeMap, VecDeque};

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Changes, DiskInfo, SlotMessage};
use piccolo_store::apply::StagedChange;

use super::Replicas;
use super::observer::Observer;
use crate::shard::env::ShardEnv;

/// Beyond this many bytes of delayed appends, a shard takes steps without serving in between.
const DELAYED_BYTES_MAX: usize = 2 * CHANGE_BYTES_MAX;

/// Limit on the appends that one step delivers.
const APPENDS_PER_STEP_MAX: usize = 1024;

/// The appends that a shard delays.
#[derive(Debug, Default)]
pub(crate) struct LargeChanges {
    by_slot: BTreeMap<Slot, DelayedAppends>,
    delayed_bytes: usize,
    /// Slots take turns from this one on, a change each, so that only one copy takes memory.
    next_slot: Slot,
    /// The change of the append that is being delivered.
    pub(super) ready: Option<Box<StagedChange>>,
}

/// An append with a large change, and the later ones of its slot and leader.
#[derive(Debug)]
struct DelayedAppends {
    /// The appends are dropped if anything else changes this.
    follower: FollowerState,
    appends: VecDeque<DelayedAppend>,
    /// The replica has received one of their large changes.
    has_advanced: bool,
}

/// An append with at most one change.
#[derive(Debug)]
struct DelayedAppend {
    message: SlotMessage,
    info: DiskInfo,
    staged: Option<Box<StagedChange>>,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FollowerState {
    leadership: (NodeId, Era, Term),
    last: Version,
}

impl FollowerState {
    fn of(group: &Group) -> Self {
        Self { leadership: (group.leader(), group.era(), group.term()), last: group.last() }
    }
}

impl DelayedAppend {
    fn new(message: SlotMessage, info: DiskInfo) -> Self {
        let (mut staged, mut bytes) = (None, size_of::<Self>());
        if let Body::Append { changes, .. } = &message.body
            && let [Change { kind: ChangeKind::Data(records), .. }] = &changes[..]
        {
            staged = StagedChange::new(records).map(Box::new);
            bytes += records.len();
        }
        Self { message, info, staged, bytes }
    }

    /// Whether it is neither a duplicate nor follows a gap.
    fn continues(&self, last: Version) -> bool {
        matches!(self.message.body, Body::Append { prev, .. } if prev == last)
    }
}

impl LargeChanges {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_slot.is_empty()
    }

    /// False if an append with these changes is certain to be delivered at once.
    #[inline]
    pub(super) fn may_delay(&self, changes: &[Change]) -> bool {
        !self.is_empty() || changes.iter().any(is_long)
    }

    /// Drops the slot's appends. None of them is acknowledged.
    pub(super) fn discard(&mut self, slot: Slot) {
        if let Some(DelayedAppends { appends, .. }) = self.by_slot.remove(&slot) {
            self.delayed_bytes -= appends.iter().map(|append| append.bytes).sum::<usize>();
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Whether the slot's first large change is still being staged. After it, acknowledgements must
    /// pass: those that follow an fsync would otherwise wait until the leader stops sending.
    #[inline]
    pub(super) fn stages_first_change(&self, slot: Slot) -> bool {
        self.has_delayed_appends(slot) && !self.large_changes.by_slot[&slot].has_advanced
    }

    /// Whether the slot's replica has yet to receive appends that have arrived.
    #[inline]
    fn has_delayed_appends(&self, slot: Slot) -> bool {
        !self.large_changes.is_empty()
            && self.large_changes.by_slot.get(&slot).is_some_and(|delayed| {
                self.group(slot).map(FollowerState::of) == Some(delayed.follower)
            })
    }

    /// Delays an append of the slot's leader that has a large change, or follows a delayed one.
    /// Delivers any other.
    #[inline(never)]
    pub(super) fn delay_or_deliver_append(
        &mut self,
        env: &mut ShardEnv,
        from: NodeId,
        message: &mut SlotMessage,
        info: DiskInfo,
    ) {
        let SlotMessage { slot, era, term, .. } = *message;
        let follows_delayed = self.has_delayed_appends(slot);
        let follower = self.group(slot).filter(|_| is_member(env, from)).map(FollowerState::of);
        let Some(follower) = follower.filter(|it| it.leadership == (from, era, term)) else {
            return self.deliver_message(env, from, message, info);
        };
        let appends = match &message.body {
            Body::Append { changes, .. } if follows_delayed || changes.iter().any(is_long) => {
                split_append(message, info)
            }
            _ => Vec::new(),
        };
        if !follows_delayed {
            if appends.iter().all(|append| append.staged.is_none()) {
                return self.deliver_message(env, from, message, info);
            }
            self.large_changes.discard(slot);
        }
        let LargeChanges { by_slot, delayed_bytes, .. } = &mut self.large_changes;
        *delayed_bytes += appends.iter().map(|append| append.bytes).sum::<usize>();
        let empty = DelayedAppends { follower, appends: VecDeque::new(), has_advanced: false };
        by_slot.entry(slot).or_insert(empty).appends.extend(appends);
        while self.large_changes.delayed_bytes > DELAYED_BYTES_MAX {
            self.continue_large_changes(env);
        }
    }

    /// Takes a step of one staged change. After its last, delivers its append and those behind it.
    #[cold]
    #[inline(never)]
    pub(crate) fn continue_large_changes(&mut self, env: &mut ShardEnv) {
        let LargeChanges { by_slot, next_slot, .. } = &self.large_changes;
        let Some((&slot, _)) = by_slot.range(next_slot..).chain(by_slot).next() else { return };
        let has_leader = self.group(slot).is_some_and(|group| is_member(env, group.leader()));
        if !has_leader || !self.has_delayed_appends(slot) {
            return self.large_changes.discard(slot);
        }
        // While it is removed, the replica's acknowledgements are sent.
        let Some(mut delayed) = self.large_changes.by_slot.remove(&slot) else { return };
        let DelayedAppends { follower, appends, has_advanced } = &mut delayed;
        self.large_changes.next_slot = slot;
        for delivered in 0..APPENDS_PER_STEP_MAX {
            let (tables, hasher) =
                (&self.local_slots[self.slot_index(slot)].table, env.context.hasher);
            let is_ready = |append: &mut DelayedAppend| {
                let continues = append.continues(follower.last);
                let staged = append.staged.as_mut().filter(|_| continues);
                staged.is_none_or(|staged| delivered == 0 && !staged.step(tables, hasher))
            };
            let Some(mut append) = appends.pop_front_if(is_ready) else { break };
            self.large_changes.delayed_bytes -= append.bytes;
            self.large_changes.next_slot = Slot::of_hash(slot.number() + 1);
            *has_advanced |= append.staged.is_some() && append.continues(follower.last);
            self.large_changes.ready = append.staged;
            self.deliver_message(env, follower.leadership.0, &mut append.message, append.info);
            self.large_changes.ready = None;
            follower.last = self.group(slot).map_or(Version::ZERO, Group::last);
        }
        if !appends.is_empty() {
            self.large_changes.by_slot.insert(slot, delayed);
        }
    }
}

/// The messages of a former member are dropped as they arrive, so its delayed ones must be too.
fn is_member(env: &ShardEnv, node: NodeId) -> bool {
    env.peers.replicates_with(node) && !env.context.members.gone.contains(&node)
}

#[inline]
fn is_long(change: &Change) -> bool {
    matches!(&change.kind, ChangeKind::Data(records) if records.len() >= StagedChange::BYTES_MIN)
}

/// One append for each change, which can be staged only after the earlier ones are applied.
fn split_append(message: &SlotMessage, info: DiskInfo) -> Vec<DelayedAppend> {
    match message.body {
        Body::Append { mut prev, committed, ref changes } if changes.len() > 1 => {
            let single = |change: &Change| {
                let prev = std::mem::replace(&mut prev, change.version);
                let changes = Changes::from_buf([change.clone()]);
                let body = Body::Append { prev, committed, changes };
                DelayedAppend::new(SlotMessage { body, ..*message }, info)
            };
            changes.iter().map(single).collect()
        }
        _ => vec![DelayedAppend::new(message.clone(), info)],
    }
}
