//! The system clocks of the hosts: setting them, and checking that a wrong one has no effect.

use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;

use crate::cluster::wall;
use crate::world::World;

/// How far a leader's time may be off: the longest round trip of a reading that counts.
const LEADER_ERROR_MILLIS_MAX: u64 = 1000;

impl World {
    /// The time on a clock that is right.
    pub fn true_time(&self) -> UnixMillis {
        wall(self.time.now, 0)
    }

    /// Sets a host's system clock relative to the true time, also for its later processes.
    pub fn set_system_clock(&mut self, host: usize, ahead_millis: i64) {
        self.hosts[host].clock_ahead_millis = ahead_millis;
        if let Some(instance) = &mut self.hosts[host].instance {
            instance.clock_ahead_millis = ahead_millis;
        }
    }

    /// Panics if a node whose time is wrong serves a slot that has other voters.
    pub(crate) fn check_time_of_leaders(&self) {
        for instance in self.hosts.iter().filter_map(|host| host.instance.as_ref()) {
            let now = instance.clock(self.time.now);
            let error = now.wall.0.abs_diff(self.true_time().0);
            let mut probes = Slot::all().filter_map(|slot| instance.probe(slot));
            assert!(
                error <= LEADER_ERROR_MILLIS_MAX
                    || !probes.any(|it| it.serves
                        && it.leased_until > now.moment
                        && it.config.voters.len() > 1),
                "host {} leads with a time that is off by {error} ms\n{}",
                instance.id.host,
                self.describe()
            );
        }
    }
}
