//! Checks that a healed cluster keeps no lock, intent, hold, claim or waiter of a finished command,
//! and no connection whose client has gone.

use std::time::Duration;

use crate::world::World;

/// Longer than a request and an abandoned lock take to time out, one after the other.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl World {
    /// Describes the state that a shard does not free in time. No client may wait for a reply.
    pub(crate) fn find_leftover(&mut self) -> Option<String> {
        let until = self.time.now + CLEANUP_TIME_MAX;
        loop {
            let running = self.hosts.iter().filter_map(|host| host.instance.as_ref());
            let (host, kinds) = running
                .flat_map(|it| {
                    it.shards
                        .iter()
                        .map(|thread| (it.id.host, thread.shard.probe().transient_state()))
                })
                .find(|(_, kinds)| !kinds.is_empty())?;
            if self.time.now >= until {
                return Some(format!("left over: {} at host {host}", kinds.join(", ")));
            }
            self.run(POLL_INTERVAL);
        }
    }
}
