//! Delays the answers to PREFIX requests while a follower can still read the old value.
//!
//! With BCAST, a client may fill its cache through untracked connections, whose reads followers
//! serve. After an early invalidation it would cache the old value permanently.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;

use super::{RequestKey, StandingRequests};
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::direct::READY;

/// What a PREFIX request is told.
#[derive(Debug)]
pub(super) enum PrefixNotice {
    /// The encoded answer for a changed key.
    Key(RequestKey, Vec<u8>),
    Flush,
    /// One slot's part in the confirmation of a request, which has missed that slot's last change.
    Ready(RequestKey),
}

/// The notices that wait for read permits to end, which takes at most a lease.
#[derive(Debug, Default)]
pub(super) struct DelayedNotices {
    by_slot: BTreeMap<Slot, Vec<PrefixNotice>>,
    /// For how many slots the confirmation of each request waits.
    unconfirmed: BTreeMap<RequestKey, usize>,
}

impl StandingRequests {
    /// Call before [`Self::on_change`] if the slot has issued read permits.
    #[inline(never)]
    pub(crate) fn delay_notices(&mut self, slot: Slot) {
        if !self.prefixes.is_empty() {
            self.delayed.by_slot.entry(slot).or_default();
        }
    }

    /// Queues a notice about `slot` for this turn, unless the slot's notices are delayed.
    pub(super) fn notify(&mut self, slot: Slot, notice: PrefixNotice) {
        if let Some(notices) = self.delayed.by_slot.get_mut(&slot) {
            return notices.push(notice);
        }
        let (request, answer) = match notice {
            PrefixNotice::Key(request, answer) => (request, answer.into()),
            PrefixNotice::Flush => return self.is_flush_due = true,
            PrefixNotice::Ready(request) => {
                if let Some(count @ 2..) = self.delayed.unconfirmed.remove(&request) {
                    self.delayed.unconfirmed.insert(request, count - 1);
                    return;
                }
                (request, READY.into())
            }
        };
        self.answers.extend(self.requests.get(&request).map(|it| (it.requester, Some(answer))));
    }
}

/// Confirms a new PREFIX request once no follower can read a value that was overwritten before it.
pub(super) fn confirm_prefix(replicas: &mut Replicas, request: RequestKey) {
    let mut slots = Vec::new();
    if replicas.read_permits.are_in_use() {
        let unacknowledged = replicas.pending_checks.slots_to_check_for_retransmit.iter();
        slots
            .extend(unacknowledged.filter(|slot| replicas.change_awaiting_holder(*slot).is_some()));
    }
    let Some(standing) = &mut replicas.observers.standing else { return };
    if slots.is_empty() {
        return standing.answer_ready(request);
    }
    *standing.delayed.unconfirmed.entry(request).or_default() += slots.len();
    for slot in slots {
        standing.delayed.by_slot.entry(slot).or_default().push(PrefixNotice::Ready(request));
    }
}

/// Queues a slot's delayed notices if its permits have ended.
#[inline(never)]
pub(crate) fn release_notices(replicas: &mut Replicas, slot: Slot) {
    if replicas.change_awaiting_holder(slot).is_none()
        && let Some(standing) = &mut replicas.observers.standing
        && let Some(notices) = standing.delayed.by_slot.remove(&slot)
    {
        for notice in notices {
            standing.notify(slot, notice);
        }
    }
}

/// As [`release_notices`] for all slots, because a discarded replica reports no commit.
pub(super) fn release_all_notices(replicas: &mut Replicas) {
    let slots = replicas.observers.standing.iter().flat_map(|it| it.delayed.by_slot.keys());
    for slot in slots.copied().collect::<Vec<_>>() {
        release_notices(replicas, slot);
    }
}
