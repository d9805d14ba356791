//! Faults for clusters with disks: power cuts, lost, stalled and full disks. With `always`, a power
//! cut at any moment must lose no acknowledged write. With `everysec`, it may lose the last two
//! seconds. Killed processes must lose nothing under any policy, since the page cache survives.

use piccolo_core::node::Persistence;
use piccolo_wal::SyncPolicy;

use super::{BUSY_THINK_MICROS, IDLE_THINK_MICROS, SECOND, Scenario, Simulation};
use crate::cluster::StartMode;
use crate::faults::Condition;
use crate::slots::Fault;

/// How long after a restart a diff is expected.
const DIFF_WAIT_MILLIS: usize = 4000;

impl Simulation {
    pub(super) fn inject_disk_fault(&mut self, fault: Fault, victim: usize, others: &[usize]) {
        match fault {
            Fault::PowerCut => {
                let mut affected = self.world.running();
                affected.retain(|host| *host == victim || self.world.time.chance(0.4));
                self.cut_power_and_restart(&affected, victim, others);
            }
            Fault::Outage => self.cut_power_and_restart(&self.world.running(), victim, others),
            Fault::Shutdown => self.shut_down(),
            Fault::Loss => self.lose_host(victim, others),
            Fault::Leave => self.leave(victim, others),
            _ => self.stall_or_fill_disk(fault, victim),
        }
        self.is_under_replicated = true;
    }

    /// Kills all processes amid the writes, possibly while disks stall.
    pub(super) fn kill_all(&mut self, victim: usize) {
        let hosts = self.world.running();
        self.world.clients.iter_mut().for_each(|client| client.is_read_only = false);
        self.run(20, 100);
        if self.world.time.chance(0.5) {
            let until = self.world.time.now + SECOND;
            for host in &hosts {
                if *host == victim || self.world.time.chance(0.5) {
                    self.world.drive(*host).stalled_until = until;
                }
            }
            self.run(0, 300);
        }
        for host in &hosts {
            self.world.kill(*host);
        }
        // New writes, or the losses that a later power cut excuses, would hide a loss.
        self.world.clients.iter_mut().for_each(|client| client.is_read_only = true);
        self.start_hosts(&hosts);
        self.settle();
        if self.scenario == Scenario::SharedKeys {
            let reader = self.world.start_reading_shared_keys(victim);
            self.world.run_until("the keys are read", 60 * SECOND, |world| {
                world.clients[reader].script.is_empty() && world.clients[reader].is_idle()
            });
        }
    }

    pub(super) fn syncs_always(&self) -> bool {
        self.sync == Some(SyncPolicy::Always)
    }

    /// Only `others` stay members. Fewer than three may acknowledge writes on one replica.
    fn relax_replica_check(&mut self, others: &[usize]) {
        if others.len() < 3 {
            self.world.checkers.replicas.set_enabled(false);
        }
    }

    /// Cuts the power, possibly while one node lags, and possibly again during the recovery.
    fn cut_power_and_restart(&mut self, affected: &[usize], victim: usize, others: &[usize]) {
        if self.syncs_always() && self.world.time.chance(0.4) {
            self.world.network.cuts.extend(Condition::Partition.links(victim, others));
            self.run(0, 3000);
        }
        loop {
            self.cut_power(affected);
            self.world.network.cuts.clear();
            self.start_again(affected);
            if self.world.time.chance(0.7) {
                return;
            }
        }
    }

    fn cut_power(&mut self, affected: &[usize]) {
        if self.scenario == Scenario::Transactions {
            self.allow_lost_transactions(self.world.time.now);
        } else if !self.syncs_always() {
            if affected == self.world.running() && self.world.time.chance(0.5) {
                // The last writes to these keys may be lost; their histories end here.
                self.world.shared_keys.retire();
            } else {
                self.pause_writers();
            }
        }
        if !self.syncs_always() {
            self.world.local_reads.registers.retire();
        }
        for host in affected {
            self.world.cut_power(*host);
        }
    }

    /// Stops all writes for as long as `everysec` may lose them.
    fn pause_writers(&mut self) {
        self.world.clients.iter_mut().for_each(|client| client.is_read_only = true);
        self.settle();
        self.world.run(2 * SECOND);
    }

    /// Restarts hosts with their original start mode, all at once or staggered.
    fn start_hosts(&mut self, hosts: &[usize]) {
        self.set_think_time(IDLE_THINK_MICROS);
        let (mut hosts, stagger_millis) =
            (hosts.to_vec(), [0, 1500, 6000][self.world.time.random_below(3)]);
        while !hosts.is_empty() {
            let host = hosts.swap_remove(self.world.time.random_below(hosts.len()));
            self.run(0, stagger_millis);
            let all = (0..self.world.hosts.len()).collect();
            self.world.hosts[host].shards = 1 + self.world.time.random_below(3) as u16;
            let is_creator = host == 0 && self.has_first_disk;
            self.world
                .start(host, &if is_creator { StartMode::Create } else { StartMode::Join(all) });
        }
    }

    /// Restarts hosts, and lets the clients write during the recovery.
    fn start_again(&mut self, hosts: &[usize]) {
        self.start_hosts(hosts);
        self.world.clients.iter_mut().for_each(|client| client.is_read_only = false);
        if self.syncs_always() && self.world.time.chance(0.3) {
            self.cut_power_amid_diff();
        }
        self.run(0, 6000);
        self.set_think_time(BUSY_THINK_MICROS);
        self.run(0, 500);
    }

    /// Restarts the first host that is between two parts of a diff within a few seconds, if any.
    fn cut_power_amid_diff(&mut self) {
        let slots = [self.world.shared_keys.slots(), self.world.transactions.slots()].concat();
        for _ in 0..DIFF_WAIT_MILLIS {
            self.world.run(SECOND / 1000);
            let is_applying = |host: &usize| {
                let mut instance = self.world.hosts[*host].instance.iter();
                instance.any(|it| slots.iter().any(|slot| it.is_applying_diff(*slot)))
            };
            if let Some(host) = self.world.running().into_iter().find(is_applying) {
                self.outcome.power_cuts_amid_diff += 1;
                self.world.cut_power(host);
                return self.start_again(&[host]);
            }
        }
    }

    /// Stops all nodes gracefully, all at once or staggered. Nothing may be lost.
    fn shut_down(&mut self) {
        let (hosts, stagger_millis) =
            (self.world.running(), [0, 500, 4000][self.world.time.random_below(3)]);
        for host in &hosts {
            self.world.terminate(*host);
            self.run(0, stagger_millis);
            self.set_think_time(IDLE_THINK_MICROS);
        }
        self.world.drain(&hosts);
        self.start_again(&hosts);
    }

    /// Cuts all power. One host is missing at first, and may then be removed or return with an
    /// empty disk.
    fn lose_host(&mut self, victim: usize, others: &[usize]) {
        self.settle();
        self.set_think_time(BUSY_THINK_MICROS);
        self.run(0, 500);
        self.cut_power(&self.world.running());
        self.start_again(others);
        self.set_think_time(IDLE_THINK_MICROS);
        self.world.run(4 * SECOND);
        self.await_majority_without(victim);
        if self.world.time.chance(0.7) {
            self.relax_replica_check(others);
            self.world.remove(others[0], victim).expect("who is missing is dead");
            self.settle();
        }
        if self.world.time.chance(0.5) {
            self.world.give_drive(victim, Persistence::Keys, self.sync.unwrap_or_default());
            self.has_first_disk &= victim != 0;
        }
        self.start_again(&[victim]);
    }

    /// Cuts the power right after a node has left permanently and its disk is gone.
    fn leave(&mut self, victim: usize, others: &[usize]) {
        self.set_think_time(IDLE_THINK_MICROS);
        self.relax_replica_check(others);
        self.world.leave(victim);
        self.world.run_until("the leaver is gone", 60 * SECOND, |world| {
            !world.running().contains(&victim)
        });
        self.world.give_drive(victim, Persistence::Keys, self.sync.unwrap_or_default());
        self.has_first_disk &= victim != 0;
        self.cut_power(others);
        self.start_again(&[others, &[victim]].concat());
    }

    /// Stalls or fills a disk for a while, possibly followed by a power cut.
    fn stall_or_fill_disk(&mut self, fault: Fault, victim: usize) {
        let span = self.world.time.random_micros(100_000..=12_000_000);
        let (began, until) = (self.world.time.now, self.world.time.now + span);
        if fault == Fault::StuckDisk {
            self.world.drive(victim).stalled_until = until;
        } else {
            let free = self.world.time.random_below(80_000);
            self.world.drive(victim).disk.leave_free(Some(free));
        }
        self.world.run(span.min(SECOND));
        self.set_think_time(IDLE_THINK_MICROS);
        self.world.run(span.saturating_sub(SECOND));
        self.world.drive(victim).disk.leave_free(None);
        if self.world.time.chance(0.5) {
            self.run(0, 1500);
            let all = self.world.running();
            self.allow_lost_transactions(began);
            self.cut_power(&all);
            self.start_again(&all);
        }
    }
}
