//! Read permits between shards: a follower's [leases](holder), and a leader's [grants](issuer).
//!
//! A slot's [`Group`] decides whether a permit may be issued and what it forbids. This module adds
//! time and messages. `docs/internals/read-permits.md` explains both.

mod holder;
mod issuer;
mod stalls;

use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_ring::group::Group;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use holder::Leases;
use issuer::Grants;

/// The least time between two messages, so that the permits of many commits share one.
const SEND_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Messages with their receivers.
type Outgoing = Vec<(ShardAddress, ShardMessage)>;

/// A shard's state as a holder and as an issuer of read permits.
#[derive(Debug)]
pub(crate) struct ReadPermits {
    leases: Leases,
    grants: Grants,
    deadline: Moment,
    last_sent_at: Moment,
}

impl Default for ReadPermits {
    fn default() -> Self {
        let (leases, grants) = Default::default();
        Self { leases, grants, deadline: Moment::NEVER, last_sent_at: Moment(0) }
    }
}

impl ReadPermits {
    /// When [`Replicas::update_read_permits`] is due.
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Whether any lease or grant may be running.
    #[inline]
    pub(crate) fn are_in_use(&self) -> bool {
        self.deadline != Moment::NEVER
    }

    pub(crate) fn schedule_update(&mut self) {
        self.deadline = self.deadline.min(self.last_sent_at + SEND_INTERVAL_MIN);
    }

    /// Ends all grants, and refuses new ones for a moment.
    pub(crate) fn pause_grants(&mut self, now: Moment) {
        if self.are_in_use() {
            self.grants.pause(now);
            self.deadline = now;
        }
    }

    /// Call after a replica has changed, while permits [are in use](Self::are_in_use).
    #[inline(never)]
    pub(super) fn on_replica_change(&mut self, group: &Group) {
        let may_issue = group.is_leader() && group.committed() == group.last();
        if may_issue || group.awaited_permits().next().is_some() {
            self.grants.slots_to_check.insert(group.slot());
            self.schedule_update();
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Renews and ends leases, and issues and revokes permits. Returns the messages to send.
    pub(crate) fn update_read_permits(&mut self, env: &mut ShardEnv) -> Outgoing {
        let mut outgoing = Outgoing::new();
        let of_grants = self.update_grants(env, &mut outgoing);
        let permits = &mut self.read_permits;
        permits.deadline = of_grants.min(permits.leases.update(&env.context, &mut outgoing));
        if !outgoing.is_empty() {
            permits.last_sent_at = env.context.now.moment;
        }
        outgoing
    }

    /// Call after an unlock. No commit follows an abort, or an attempt that has only read.
    #[inline]
    pub(crate) fn reissue_permits(&mut self, slot_index: usize) {
        if self.read_permits.are_in_use()
            && let Some(group) = &self.local_slots[slot_index].group
        {
            self.read_permits.on_replica_change(group);
        }
    }

    /// The slot's last change, while the holder of a permit may still read an earlier version. No
    /// client may learn of that change yet.
    pub(crate) fn change_awaiting_holder(&self, slot: Slot) -> Option<Version> {
        let group = self.group(slot).filter(|it| it.has_issued_permits())?;
        (group.committed() < group.last()).then(|| group.last())
    }

    /// The index of a slot that a peer has named, if it belongs to this shard.
    fn own_slot_index(&self, slot: Slot) -> Option<usize> {
        self.partition.sibling_shard_of(slot).is_none().then(|| self.slot_index(slot))
    }
}

/// Whether leases may begin or be renewed. A node ends its leases before it stops, so that no
/// write waits for them to expire.
fn allows_leases(context: &Context) -> bool {
    context.settings.has_local_reads()
        && !context.members.is_leaving(context.me)
        && context.pops_paused_at.is_none()
}
