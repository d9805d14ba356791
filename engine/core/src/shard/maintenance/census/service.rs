//! Which slots a shard's clients cannot read or write.
//!
//! Each node reports the slots that it fails to serve although their routes name it. A sum of the
//! served slots would be wrong during every rebalancing, because nodes report at different times.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;

use crate::interface::report::SlotService;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// How long a slot's commands may wait before they count as failing: longer than a failover or
/// the search for a relay, and shorter than the default `--leader-wait`.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The part of the census that counts slots by the service that they give.
#[derive(Debug, Default)]
pub(super) struct ServiceCount {
    /// The counts so far of the scan in progress.
    counts: SlotService,
    /// Since when each slot's commands have waited, and its committed version if it is led here.
    waits: BTreeMap<Slot, (Moment, Version)>,
    /// The latest scan found a wait or a refusal, which may end without a mark.
    pub(super) needs_rescan: bool,
}

impl ServiceCount {
    /// Adds a slot to the scan in progress.
    pub(super) fn count(&mut self, slots: &Replicas, env: &ShardEnv, slot: Slot) {
        let (leader, now) = (slots.routes.get(slot).leader, env.context.now.moment);
        *self.counts.slots_by_leader.entry(leader).or_default() += 1;
        let led = slots.group(slot).filter(|group| group.is_leader());
        let takes_reads = if let Some(group) = led {
            let until = |voter, epoch| env.context.members.bonds.valid_until(voter, epoch);
            group.serves() && now < group.leased_until(until) && !env.context.lacks_cache_lease()
        } else {
            !slots.accepts_requests(env, slots.slot_index(slot))
                && (env.peers.is_linked(leader) || env.peers.is_relayed(leader))
        };
        let is_overdue = if takes_reads && !led.is_some_and(awaits_commit) {
            self.waits.remove(&slot);
            false
        } else {
            self.has_waited_too_long(slot, led.map_or(Version::ZERO, Group::committed), now)
        };
        // While disks delay a commit, only the reads of its own keys wait for it.
        let awaits_disks = is_overdue && takes_reads && slots.knows_of_disk_trouble(&env.context);
        let is_unreadable = is_overdue && !awaits_disks;
        let lacks_disks = led.is_some_and(Group::takes_writes)
            && (awaits_disks || slots.disk_fault(env, slot).is_some());
        // Under load some commit is always pending, so the retransmission rounds watch those.
        self.needs_rescan |= !takes_reads || is_overdue || lacks_disks;
        if !is_unreadable {
            self.counts.lacking_disks += u64::from(lacks_disks);
        } else if leader == env.context.me {
            self.counts.unreadable_here += 1;
        } else {
            *self.counts.unreached_by_leader.entry(leader).or_default() += 1;
        }
    }

    /// Requests a scan if a leader has waited too long for a commit.
    pub(super) fn check_commit(&mut self, group: &Group, now: Moment) {
        self.needs_rescan |=
            awaits_commit(group) && self.has_waited_too_long(group.slot(), group.committed(), now);
    }

    /// The counts of the finished scan.
    pub(super) fn take_counts(&mut self) -> SlotService {
        std::mem::take(&mut self.counts)
    }

    /// Records that a slot's commands wait. Each commit restarts the wait.
    fn has_waited_too_long(&mut self, slot: Slot, committed: Version, now: Moment) -> bool {
        let wait = self.waits.entry(slot).or_insert((now, committed));
        if wait.1 != committed {
            *wait = (now, committed);
        }
        now.since(wait.0) >= WAIT_MAX
    }
}

fn awaits_commit(group: &Group) -> bool {
    group.committed() < group.last()
}
