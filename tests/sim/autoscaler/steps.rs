//! What the autoscaler and the cloud do. The slots regain their replicas between two crashes, so at
//! most one machine's data is lost at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_ring::teams::Teams;
use piccolo_schema::ids::Slot;
use piccolo_wal::SyncPolicy;
use rand::seq::SliceRandom;

use super::SECOND;
use super::group::{Group, Machine, Progress, ZONES};
use crate::cache::Condition;

const MEMBERS_MAX: usize = 7;
const ISOLATED_MAX: usize = 3;

/// About the time in which gossip declares a silent node dead.
const DETECTION_TIME: Duration = Duration::from_secs(5);

/// How a machine departs from the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Departure {
    /// Its process is killed.
    Crash,
    /// It loses power, so its connections stay open.
    PowerLoss,
    /// Its process gets SIGTERM.
    Stop,
    /// A hook runs `piccolo leave`.
    Leave,
    /// It keeps running, but reaches only other former members.
    Isolation,
}

impl Departure {
    pub(super) const ALL: [Self; 5] =
        [Self::Crash, Self::PowerLoss, Self::Stop, Self::Leave, Self::Isolation];
}

/// A fault of the members that ends within its step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Partition,
    Pause,
    PowerCut,
}

impl Group {
    pub(super) fn run_steps(&mut self) -> Progress {
        for _ in 0..self.setup.size {
            self.launch(None);
            self.run_up_to(SECOND / 4);
        }
        self.settle(Duration::ZERO)?;
        self.administrator.changes_setting = self.setup.has_settings;
        for step in 0..self.setup.steps {
            self.administrator.changes_users |= self.setup.first_user_step == Some(step);
            if self.setup.first_team_step == Some(step) {
                self.switch_to_teams()?;
            }
            self.store_slot_keys()?;
            self.run_up_to(2 * SECOND);
            if self.setup.team_stop_step == Some(step) {
                self.stop_team()?;
            } else {
                self.run_step()?;
            }
            self.refill_zones();
            self.settle(SECOND)?;
            let staying = self.rosters[0].intersection(&self.rosters[self.rosters.len() - 1]);
            if 2 * staying.count() < self.setup.size {
                self.findings.counts.insert("seeds that replace most first members".into(), 1);
            }
        }
        Ok(())
    }

    /// The cluster must survive a restart of each node, and a power cut of all.
    pub(super) fn run_last_checks(&mut self) -> Progress {
        if !self.isolated.is_empty() {
            self.end_isolation();
            self.settle(SECOND)?;
        }
        for host in self.members.clone() {
            self.stop(host, false)?;
            self.start(host);
            self.settle(Duration::ZERO)?;
        }
        if self.setup.has_directories() {
            self.check_service()?;
            self.cut_power_and_restart(self.members.clone());
            self.settle(SECOND)?;
        }
        if self.setup.first_team_step.is_some() {
            self.check_teams_are_stable()?;
        }
        (self.administrator.changes_users, self.administrator.changes_setting) = (true, true);
        self.check_service()
    }

    /// Launches a machine in each zone that a departure has emptied, as an autoscaler does that
    /// balances its zones. The cluster does not recreate the replicas of a whole zone elsewhere.
    fn refill_zones(&mut self) {
        if !self.setup.has_zones || self.retiring.is_empty() || self.members.len() < ZONES.len() {
            return;
        }
        while ZONES.iter().any(|zone| self.count_in_zone(zone) == 0) {
            self.run_up_to(3 * SECOND);
            self.launch(None);
            self.findings.count("launches in an emptied zone", 1);
        }
    }

    /// The next step begins while the slots still migrate.
    fn switch_to_teams(&mut self) -> Progress {
        let users = self.world.instance(self.members[0]).shared[0].users();
        users.settings.change("placement", Some("teams")).map_err(|why| why.to_string())?;
        self.findings.count("stores with teams", 1);
        self.wait_for("no teams", Duration::ZERO, |it| {
            it.teams_of_members().contains(&Teams::new()).then(|| "a member has none".into())
        })
    }

    fn teams_of_members(&self) -> BTreeSet<Teams> {
        let instances =
            self.members.iter().filter_map(|it| self.world.hosts[*it].instance.as_ref());
        instances.map(|it| it.node.target().placement.teams().clone()).collect()
    }

    /// Fewer than six nodes merge no teams, and seven need at most two merges.
    fn check_teams_are_stable(&mut self) -> Progress {
        let may_merge = self.members.len() >= 6;
        let span = if may_merge { 22 * self.setup.down_grace } else { 3 * SECOND };
        for _ in 0..if may_merge { 3 } else { 1 } {
            let before = self.teams_of_members();
            self.run(span);
            self.settle(Duration::ZERO)?;
            let is_complete = before.first().is_some_and(|it| it.len() == self.members.len());
            if before.len() == 1 && is_complete && self.teams_of_members() == before {
                return Ok(());
            }
            self.findings.count("merges of teams", 1);
        }
        Err(format!("unstable teams: {:?}", self.teams_of_members()))
    }

    fn run_step(&mut self) -> Progress {
        let (count, size) = (self.members.len(), self.setup.size);
        let absent = self.stopped.len() + self.isolated.len();
        let has_room = count + self.isolated.len() < MEMBERS_MAX;
        if absent >= self.setup.absent_count_min && has_room && self.world.time.chance(0.7) {
            self.return_machines();
            return Ok(());
        }
        // A store that has lost its third member still needs two replicas for each write.
        let may_shrink = (count > size || !self.setup.is_nearly_full)
            && (count > 3 || count == 3 && (self.setup.is_cache || self.retired.is_empty()));
        match self.world.time.random_below(12) {
            0..6 if count > size && may_shrink => self.replace(false)?,
            0 if has_room => _ = self.launch(None),
            1 if may_shrink => self.replace(false)?,
            2 => self.restart()?,
            3 => {
                let fault = self.pick_fault(count);
                self.inject(fault, None);
            }
            // Two nodes have no failover.
            _ if count == 2 => {
                self.launch(None);
                self.settle(SECOND)?;
                self.replace(false)?;
            }
            4 if !self.setup.is_cache => self.replace_two_crashed()?,
            _ => self.replace(true)?,
        }
        Ok(())
    }

    /// A second machine crashes as soon as the slots can survive that, and need not wait until the
    /// first is retired. Both are replaced at once.
    fn replace_two_crashed(&mut self) -> Progress {
        self.depart(self.members[0], Departure::Crash)?;
        self.launch(None);
        self.wait_for("not repaired", Duration::ZERO, |it| {
            it.world.unsettled_reason_among(&it.members)
        })?;
        if self.unretired_reason().is_some() {
            self.findings.count("second crashes before a retirement", 1);
        }
        self.depart(self.members[0], Departure::Crash)?;
        self.launch(None);
        Ok(())
    }

    /// Takes a machine out of the group, and launches another if `has_successor`.
    fn replace(&mut self, has_successor: bool) -> Progress {
        let zone_size = |host: &usize| self.count_in_zone(&self.world.hosts[*host].zone);
        let (mut hosts, largest) = (self.members.clone(), self.members.iter().map(zone_size).max());
        // An autoscaler keeps its zones balanced.
        hosts.retain(|host| has_successor || Some(zone_size(host)) == largest);
        let any = self.world.pick(&hosts);
        let host = self.world.pick(&[hosts[0], hosts[0], hosts[0], any]);
        let departure = self.pick_departure(self.members.len() - usize::from(!has_successor));
        let needs_room = self.setup.is_nearly_full && departure == Departure::Leave;
        let launches_first = has_successor && (needs_room || self.world.time.chance(0.15));
        if launches_first {
            self.launch_in(self.world.hosts[host].zone.clone(), None);
            self.run_up_to(3 * SECOND);
        }
        self.depart(host, departure)?;
        let departed_at = self.world.time.now;
        let mut launch =
            (has_successor && !launches_first).then(|| self.world.time.chance(0.4).then_some(host));
        let is_silent = !matches!(departure, Departure::Stop | Departure::Leave);
        let span = self.setup.down_grace + DETECTION_TIME * u32::from(is_silent);
        if let Some(address) = launch.take_if(|_| self.world.time.chance(0.5)) {
            self.run_up_to(span);
            self.findings.count("launches within the grace period", 1);
            self.launch(address);
        }
        let elapsed = self.world.time.now.since(departed_at);
        if !self.retiring.is_empty() && self.world.time.chance(0.45) {
            let fault = self.pick_fault(self.members.len());
            // Most faults begin near the end of the grace period.
            let earliest = span.saturating_sub(elapsed + SECOND);
            let earliest = self.world.pick(&[Duration::ZERO, earliest, earliest]);
            self.run(earliest);
            self.run_up_to(3 * SECOND);
            self.findings.count(&format!("faults in a retirement: {fault:?}"), 1);
            self.inject(fault, launch.take());
        } else if let Some(address) = launch {
            self.run(span);
            self.run_up_to(2 * SECOND);
            self.launch(address);
        }
        Ok(())
    }

    fn pick_departure(&mut self, remaining_count: usize) -> Departure {
        let (any, usual) = (self.world.pick(&Departure::ALL), self.setup.usual_departure);
        match self.world.pick(&[any, usual, usual]) {
            // Two nodes cannot hold all replicas, so the third would never be retired.
            _ if remaining_count < 3 && !self.setup.is_cache => Departure::Leave,
            Departure::Isolation if self.isolated.len() >= ISOLATED_MAX => Departure::Crash,
            departure => departure,
        }
    }

    fn depart(&mut self, host: usize, departure: Departure) -> Progress {
        let name = self.name(host).to_owned();
        self.note(&format!("DEPARTURE of {name} from host {host}: {departure:?}"));
        self.findings.count(&format!("departures: {departure:?}"), 1);
        match departure {
            Departure::Crash => self.world.kill(host),
            Departure::PowerLoss => {
                self.cut_links(Condition::SilentCrash, vec![host]);
                self.cut_power(host);
            }
            Departure::Stop | Departure::Leave => self.stop(host, departure == Departure::Leave)?,
            Departure::Isolation => {
                self.isolated.push(host);
                self.apply_faults();
                self.count_isolated_majority();
            }
        }
        self.take_out(host, departure);
        Ok(())
    }

    /// Records that a machine has departed.
    pub(super) fn take_out(&mut self, host: usize, departure: Departure) {
        let (name, zone) = (self.name(host).to_owned(), self.world.hosts[host].zone.clone());
        self.members.retain(|it| *it != host);
        if departure != Departure::Leave {
            self.retiring.push(name.clone());
        }
        if departure != Departure::Isolation {
            // A node that has left is no member, and later members refuse its directory.
            let drive =
                self.world.hosts[host].drive.take().filter(|_| departure != Departure::Leave);
            self.stopped.push(Machine { name, host, zone, drive });
        }
    }

    /// Starts some of the stopped machines, often behind a partition at first. Then all isolated
    /// machines reach the members again.
    fn return_machines(&mut self) {
        let room = MEMBERS_MAX - self.members.len() - self.isolated.len();
        let count = self.world.pick(&[1, 2, 3, 3]).min(room).min(self.stopped.len());
        if self.world.time.chance(0.3) {
            self.stopped.shuffle(&mut self.world.time.rng);
        }
        let (is_cut_off, member_count) = (self.world.time.chance(0.6), self.members.len());
        for _ in 0..count {
            let mut machine = self.stopped.remove(0);
            machine.drive.take_if(|_| !self.world.time.chance(0.75));
            let is_empty = machine.drive.is_none();
            self.start_again(machine, is_cut_off);
            self.run_up_to(SECOND);
            // To an isolated node, two empty ones would look like a restart of its majority.
            if is_cut_off && is_empty {
                break;
            }
        }
        if is_cut_off && count > 0 {
            self.count_isolated_majority();
            // A regained majority counts after 10 s.
            let span = self.world.pick(&[2, 8, 18]) * SECOND;
            self.run(span);
        }
        self.end_isolation();
        if self.members.len() > member_count + 1 {
            self.findings.count("returns of several nodes", 1);
        }
        if self.world.time.chance(0.5) {
            let span = self.world.pick(&[SECOND / 2, SECOND, 3 * SECOND]);
            self.run_up_to(span);
            let fault = self.pick_fault(member_count);
            self.findings.count(&format!("faults in a return: {fault:?}"), 1);
            self.inject(fault, None);
        }
    }

    fn start_again(&mut self, Machine { name, host, zone, drive }: Machine, is_cut_off: bool) {
        let with = if drive.is_some() { "with" } else { "without" };
        self.note(&format!("RETURN of {name} {with} its directory, cut off: {is_cut_off}"));
        self.findings.count(&format!("returns {with} the directory"), 1);
        let preferred_host = self.world.time.chance(0.7).then_some(host);
        let host = self.install((name, zone), preferred_host, drive);
        if is_cut_off {
            self.findings.count("returns behind a partition", 1);
            self.administrator.spares_isolated_settings |=
                !self.setup.has_directories() && !self.isolated.is_empty();
            self.isolated.push(host);
        } else {
            self.members.push(host);
        }
        self.start(host);
    }

    fn end_isolation(&mut self) {
        self.note(&format!("END OF ISOLATION of hosts {:?}", self.isolated));
        if !self.isolated.is_empty() {
            self.findings.count("returns from isolation", self.isolated.len() as u64);
        }
        self.members.append(&mut self.isolated);
        self.administrator.spares_isolated_settings = false;
        self.apply_faults();
    }

    fn count_isolated_majority(&mut self) {
        let has_majority = self.rosters.iter().any(|roster| {
            let listed = self.isolated.iter().filter(|it| roster.contains(self.name(**it)));
            2 * listed.count() > roster.len()
        });
        if has_majority {
            self.findings.count("isolated majorities of a former roster", 1);
        }
    }

    fn restart(&mut self) -> Progress {
        let host = self.world.pick(&self.members);
        self.findings.count("restarts", 1);
        self.stop(host, false)?;
        self.run_up_to(2 * self.setup.down_grace);
        self.start(host);
        Ok(())
    }

    /// Without disks, a second loss of memory could cost a slot or a cache its majority.
    fn pick_fault(&mut self, settled_count: usize) -> Fault {
        let may_lose_memory = self.retiring.is_empty() && settled_count >= 3;
        let fault = self.world.pick(&[Fault::Partition, Fault::PowerCut, Fault::PowerCut]);
        match fault {
            _ if self.world.time.chance(0.2) => Fault::Pause,
            Fault::PowerCut if self.setup.has_disks() || may_lose_memory => fault,
            _ => Fault::Partition,
        }
    }

    /// Runs a fault to its end. With `launch`, a machine joins meanwhile, at that address.
    #[expect(clippy::option_option, reason = "a launch need not prefer an address")]
    fn inject(&mut self, fault: Fault, launch: Option<Option<usize>>) {
        let mut hosts = self.members.clone();
        hosts.shuffle(&mut self.world.time.rng);
        let count = hosts.len();
        let span = self.world.pick(&[2 * SECOND, 5 * SECOND, 8 * SECOND + self.setup.down_grace]);
        match fault {
            Fault::Partition => {
                hosts.truncate(self.world.pick(&[1, 1, count / 2]));
                let one_way = self.world.pick(&[Condition::InboundCut, Condition::OutboundCut]);
                let is_one_way = self.world.time.chance(0.25);
                self.cut_links(if is_one_way { one_way } else { Condition::Partition }, hosts);
            }
            Fault::Pause => {
                hosts.truncate(self.world.pick(&[1, 1, count / 2, count]));
                self.note(&format!("PAUSE of hosts {hosts:?} for {span:?}"));
                for host in hosts {
                    self.world.pause(host, span);
                }
            }
            Fault::PowerCut => {
                // A store without disks would need `piccolo recover` for some of its slots.
                let some =
                    if self.setup.has_disks() || self.setup.is_cache { count - 1 } else { 1 };
                let counts = [1, some, count, count];
                let choices = if self.setup.has_directories() { &counts[..] } else { &counts[..1] };
                hosts.truncate(self.world.pick(choices));
                self.cut_power_and_restart(hosts);
                if let Some(address) = launch {
                    self.launch(address);
                }
                return;
            }
        }
        self.run(span / 3);
        if let Some(host) = launch.map(|address| self.launch(address))
            && self.world.time.chance(0.5)
        {
            self.add_to_partition(host);
        }
        self.run(span * 2 / 3);
        self.end_faults(|it| it.condition != Condition::SilentCrash);
    }

    fn cut_power_and_restart(&mut self, hosts: Vec<usize>) {
        let is_outage = hosts.len() == self.members.len();
        if self.setup.has_disks() && self.setup.sync != SyncPolicy::Always && hosts.len() > 1 {
            self.await_fsyncs();
        }
        for host in &hosts {
            self.cut_power(*host);
        }
        if is_outage {
            self.findings.count("power cuts of all nodes", 1);
        }
        if is_outage && !self.setup.has_disks() {
            self.has_slot_keys = false;
            self.world.shared_keys.retire();
            self.world.checkers.forget_leaders();
        }
        let stagger = self.world.pick(&[Duration::ZERO, SECOND, 3 * SECOND]);
        for host in hosts {
            self.run_up_to(stagger);
            self.start(host);
        }
    }

    /// Stops writes for as long as `everysec` may lose them.
    fn await_fsyncs(&mut self) {
        self.world.drain_clients();
        self.world.run(2 * SECOND);
    }

    /// Each member holds slots, has all keys and users, and accepts changes.
    fn check_service(&mut self) -> Progress {
        self.await_administrator()?;
        let users = self.administrator.changes_users.then_some(true);
        for is_of_users in
            users.into_iter().chain(self.administrator.changes_setting.then_some(false))
        {
            let host = self.world.pick(&self.members);
            self.administrator.change(&mut self.world, host, is_of_users, false);
            self.await_administrator()?;
            if let Some(error) = self.administrator.take_error() {
                return Err(format!("change refused: {error}"));
            }
        }
        let host = self.world.pick(&self.members);
        self.administrator.log_in_all(&mut self.world, host);
        self.await_administrator()?;
        for &host in &self.members {
            let instance = self.world.instance(host);
            if Slot::all().all(|slot| instance.probe(slot).is_none()) {
                return Err(format!("no slots: host {host}"));
            }
        }
        self.read_slot_keys()?;
        self.world.drain_clients();
        self.world.read_shared_keys();
        Ok(())
    }
}
