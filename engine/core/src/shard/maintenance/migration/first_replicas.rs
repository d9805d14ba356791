//! Tells whether leaving nodes are still sending
//! [first replicas](crate::shard::replicas::first_replica). A slot changes its leader once it has
//! that replica, so the routes show the progress of all senders.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_ring::group::Presence;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// A check scans all routes.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Leaving nodes that hand over no slot for this long are blocked, and must not block others.
const STALL_TIME: Duration = Duration::from_secs(5);

/// What a shard knows about the slots that leaving nodes lead. The default assumes that there are
/// some.
#[derive(Debug, Default)]
pub(super) struct FirstReplicas {
    /// Further replicas need not wait.
    pub(super) have_ended: bool,
    next_check_at: Moment,
    /// The slots that leaving nodes led at the last check.
    led_count: usize,
    /// When that count last changed.
    progressed_at: Moment,
}

impl FirstReplicas {
    pub(super) fn check_if_due(&mut self, slots: &Replicas, env: &ShardEnv) {
        let now = env.context.now.moment;
        if now < self.next_check_at || !env.context.target.settled {
            return;
        }
        let mut leaving: BTreeSet<_> = env.context.members.nodes.iter().map(|it| it.id).collect();
        leaving.retain(|it| env.node_availability(*it) == Presence::Leaving);
        let is_led = |slot: &Slot| leaving.contains(&slots.routes.get(*slot).leader);
        let led_count = if leaving.is_empty() { 0 } else { Slot::all().filter(is_led).count() };
        if std::mem::replace(&mut self.led_count, led_count) != led_count {
            self.progressed_at = now;
        }
        self.have_ended = led_count == 0 || now.since(self.progressed_at) >= STALL_TIME;
        self.next_check_at = now + CHECK_INTERVAL;
    }
}
