//! Two faults at a time in clusters with disks. The writers never pause, and with either fsync
//! policy no acknowledged write may be lost.

use piccolo_core::node::Persistence;

use super::{BUSY_THINK_MICROS, IDLE_THINK_MICROS, OUTAGE_MAX, Simulation};
use crate::cluster::StartMode;
use crate::faults::Condition;
use crate::slots::Fault;

impl Simulation {
    /// Cuts `victim` off while some of the `others` restart. If their disks are intact, they must
    /// serve without it.
    pub(super) fn inject_majority_fault(&mut self, fault: Fault, victim: usize, others: &[usize]) {
        self.settle();
        self.set_think_time(BUSY_THINK_MICROS);
        self.run(100, 500);
        self.world.network.cuts.extend(Condition::Partition.links(victim, others));
        let first = others[self.world.time.random_below(others.len())];
        let mut restarted = vec![first];
        if fault != Fault::PowerCutAndPartition {
            self.run(1500, 3000);
        }
        if fault == Fault::PowerCutInPartition {
            if self.world.time.chance(0.5) {
                self.world.cut_power(victim);
            }
            // With more nodes, some slots still commit without an fsync.
            if self.syncs_always() || others.len() == 2 {
                restarted.extend(
                    others.iter().filter(|it| **it != first && self.world.time.chance(0.6)),
                );
            }
        }
        self.log(first, &format!("{restarted:?} lose their power"));
        for host in &restarted {
            self.world.cut_power(*host);
        }
        if fault == Fault::WipeInPartition {
            self.world.give_drive(first, Persistence::Keys, self.sync.unwrap_or_default());
            self.has_first_disk &= first != 0;
        }
        self.set_think_time(IDLE_THINK_MICROS);
        let join = StartMode::Join([others, &[victim]].concat());
        for host in restarted {
            self.run(0, 500);
            self.world.start(host, &join);
        }
        if fault == Fault::WipeInPartition {
            self.run(0, 10_000);
        } else {
            self.await_majority_without(victim);
            self.set_think_time(BUSY_THINK_MICROS);
            self.run(0, 1000);
        }
        self.world.network.cuts.clear();
        if !self.world.running().contains(&victim) {
            self.world.start(victim, &join);
        }
        self.is_under_replicated = true;
    }

    /// Requires the other hosts to serve every slot, also on a lossy network.
    pub(super) fn await_majority_without(&mut self, absent: usize) {
        self.world.run_until("the majority serves", 2 * OUTAGE_MAX, |world| {
            world.is_served_without(absent)
        });
    }
}
