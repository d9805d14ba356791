//! Operator actions on simulated nodes: stop, leave, remove, and pausing rebalancing.

use std::time::Duration;

use piccolo_core::shard::MigrationBudget;
use piccolo_gossip::RemoveError;

use crate::reply::Value;
use crate::world::World;

/// The drain timeout, like `--drain`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the cluster of a random seed has a user. Half of them do, independently of the settings
/// that follow from the seed's remainders.
pub(crate) fn has_user(seed: u64) -> bool {
    seed.count_ones() % 2 == 1
}

impl World {
    /// Sets `--move-steps-per-second` of the nodes that run.
    pub fn set_migration_rate(&mut self, steps_per_second: u64) {
        let budget = MigrationBudget { steps_per_second, ..MigrationBudget::default() };
        for host in self.running() {
            for thread in &mut self.instance(host).shards {
                thread.shard.set_migration_budget(budget);
            }
        }
    }

    /// Creates the user `app`. From then on, a node serves only with a lease on the user table.
    pub fn add_user(&mut self) {
        let client = self.open_pipeline(0, &["ACL SETUSER app on >secret ~* &* +@all".into()]);
        self.finish_script(client);
        let replies = self.close_pipeline(client);
        assert!(matches!(replies[..], [Value::Status(_)]), "{replies:?}\n{}", self.describe());
    }

    /// Stops a process gracefully for a restart, as SIGTERM does.
    pub fn terminate(&mut self, host: usize) {
        self.request_stop(host, true);
    }

    /// Asks a process to leave the cluster permanently, as `piccolo leave` does.
    pub fn leave(&mut self, host: usize) {
        self.request_stop(host, false);
    }

    /// Cancels a leave, as `piccolo leave --cancel` does.
    pub fn cancel_leave(&mut self, host: usize) {
        let now = self.time.now;
        let instance = self.instance(host);
        instance.node.cancel_leave(instance.clock(now).moment);
        self.take_node_actions(host);
    }

    fn request_stop(&mut self, host: usize, will_restart: bool) {
        let now = self.time.now;
        let instance = self.instance(host);
        let moment = instance.clock(now).moment;
        instance.node.leave(moment, will_restart);
        self.take_node_actions(host);
    }

    /// Asks a node to remove a dead member permanently, as `piccolo remove` does.
    ///
    /// # Errors
    ///
    /// Why the node refuses.
    pub fn remove(&mut self, host: usize, member: usize) -> Result<(), RemoveError> {
        let now = self.time.now;
        let instance = self.instance(host);
        let moment = instance.clock(now).moment;
        let result = instance.node.remove(moment, &format!("node-{member}"));
        self.take_node_actions(host);
        result
    }

    /// Pauses or resumes rebalancing in the whole cluster, as `piccolo moves` does.
    pub fn pause_rebalancing(&mut self, host: usize, paused: bool) {
        self.instance(host).node.pause_rebalancing(paused);
        self.take_node_actions(host);
    }

    /// Ends the drain of a stopping process, as a second SIGTERM does. Returns the number of slots
    /// for whose loss it exits with 1.
    pub fn expire_drain(&mut self, host: usize) -> u64 {
        let now = self.time.now;
        let instance = self.instance(host);
        instance.node.leave_without_draining(instance.clock(now).moment);
        let lost_slots = instance.node.slots_lost_at_departure();
        self.take_node_actions(host);
        lost_slots
    }

    /// Runs until these stopping processes have exited, forcing them after the drain timeout.
    pub fn drain(&mut self, hosts: &[usize]) {
        let until = self.time.now + DRAIN_TIMEOUT;
        self.run_until("all have ended", 2 * DRAIN_TIMEOUT, |world| {
            let (now, mut left) = (world.time.now, world.running());
            left.retain(|host| hosts.contains(host));
            for host in left.iter().filter(|_| now >= until) {
                let instance = world.instance(*host);
                instance.node.leave_without_draining(instance.clock(now).moment);
            }
            left.is_empty()
        });
    }
}
