//! A planned restart and one failure at the same time.

use super::{BUSY_THINK_MICROS, IDLE_THINK_MICROS, Simulation};
use crate::cluster::StartMode;
use crate::faults::Condition;

/// When the cut begins, relative to the stop of the other node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Timing {
    Before,
    During,
    After,
}

impl Simulation {
    /// Cuts `victim` off while one of the `others` restarts. The majority must serve once the
    /// restarted node is back.
    pub(super) fn restart_and_cut(&mut self, victim: usize, others: &[usize]) {
        self.settle();
        self.set_think_time(BUSY_THINK_MICROS);
        let restarted = others[self.world.time.random_below(others.len())];
        let timing =
            [Timing::Before, Timing::During, Timing::After][self.world.time.random_below(3)];
        self.log(restarted, &format!("it restarts, and the cut begins {timing:?} its stop"));
        let cuts = Condition::Partition.links(victim, others);
        if timing == Timing::Before {
            self.world.network.cuts.extend(cuts.clone());
            self.run(0, 2000);
        }
        self.world.terminate(restarted);
        if timing == Timing::During {
            self.run(0, 300);
            self.world.network.cuts.extend(cuts.clone());
        }
        self.set_think_time(IDLE_THINK_MICROS);
        self.world.drain(&[restarted]);
        self.world.network.cuts.extend(cuts);
        self.run(0, 3000);
        let mut seeds = others.to_vec();
        seeds.retain(|host| *host != restarted);
        self.world.start(restarted, &StartMode::Join(seeds));
        self.await_majority_without(victim);
        self.set_think_time(BUSY_THINK_MICROS);
        self.run(0, 1500);
        self.world.network.cuts.clear();
        self.run(0, 1500);
        self.is_under_replicated = true;
    }
}
