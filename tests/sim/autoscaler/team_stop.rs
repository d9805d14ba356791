//! The autoscaler ends three machines that share their slots. The others must serve all keys before
//! any new machine starts.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_core::shard::{MigrationBudget, SlotProbe};
use piccolo_schema::ids::Slot;

use super::SECOND;
use super::group::{Group, Progress};
use super::steps::Departure;

const TEAM_SIZE: usize = 3;

/// `--drain`.
const DRAIN_TIME: Duration = Duration::from_secs(12);

/// At this rate, one new replica for each slot takes about 3 s.
const SLOW_STEPS_PER_SECOND: u64 = Slot::COUNT as u64 / 8;

/// How a team ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// All get SIGTERM at once.
    Stop,
    /// They get SIGTERM one after the other, without waiting for an exit.
    StaggeredStop,
    /// The drain ends as soon as each slot has one new replica.
    ShortDrain,
    /// A hook runs `piccolo leave`, and SIGTERM ends the leaves that take too long.
    Leave,
}

impl Group {
    pub(super) fn stop_team(&mut self) -> Progress {
        while self.members.len() < 2 * TEAM_SIZE {
            self.launch(None);
            self.run_up_to(SECOND / 4);
        }
        self.settle(Duration::ZERO)?;
        let team = self.oldest_team();
        let endings = [Ending::Stop, Ending::StaggeredStop, Ending::ShortDrain, Ending::Leave];
        let ending = self.world.pick(&endings);
        self.note(&format!("END OF THE TEAM at hosts {team:?}: {ending:?}"));
        self.findings.count(&format!("ends of a team: {ending:?}"), 1);
        if ending == Ending::ShortDrain {
            self.world.set_migration_rate(SLOW_STEPS_PER_SECOND);
        }
        if ending == Ending::Leave {
            for host in &team {
                self.world.leave(*host);
            }
            self.run_up_to(DRAIN_TIME / 2);
        }
        for host in self.still_running(&team) {
            self.world.terminate(host);
            if ending == Ending::StaggeredStop {
                self.run_up_to(2 * SECOND);
            }
        }
        self.drain(&team, ending == Ending::ShortDrain)?;
        self.world.set_migration_rate(MigrationBudget::STEPS_PER_SECOND);
        for host in team {
            let has_left = self.has_left(host);
            self.take_out(host, if has_left { Departure::Leave } else { Departure::Stop });
        }
        self.read_slot_keys()?;
        while self.members.len() < self.setup.size {
            self.run_up_to(SECOND);
            self.launch(None);
        }
        Ok(())
    }

    /// The oldest complete team, or else the oldest machines in different zones.
    fn oldest_team(&mut self) -> Vec<usize> {
        let teams = self.world.instance(self.members[0]).node.target().placement.teams().clone();
        let team_of = |host: &usize| teams.get(self.name(*host));
        let teammates = |host: &usize| -> Vec<usize> {
            self.members.iter().copied().filter(|it| team_of(it) == team_of(host)).collect()
        };
        let mut oldest_by_zone = BTreeMap::new();
        for host in &self.members {
            oldest_by_zone.entry(&self.world.hosts[*host].zone).or_insert(*host);
        }
        let complete = self.members.iter().map(teammates).find(|it| it.len() == TEAM_SIZE);
        complete.unwrap_or_else(|| match oldest_by_zone.len() {
            TEAM_SIZE => oldest_by_zone.into_values().collect(),
            _ => self.members[..TEAM_SIZE].to_vec(),
        })
    }

    /// Runs until the team has exited. No node may take the last replica of a slot with it.
    fn drain(&mut self, team: &[usize], is_short: bool) -> Progress {
        let until = self.world.time.now + DRAIN_TIME;
        let slow_at = if is_short { self.world.time.now } else { until - DRAIN_TIME / 2 };
        self.wait_for("drain", Duration::ZERO, |it| {
            (it.world.time.now < slow_at && !it.still_running(team).is_empty()).then(String::new)
        })?;
        for host in self.still_running(team) {
            self.world.instance(host).node.on_slow_drain();
        }
        self.wait_for("drain", Duration::ZERO, |it| {
            let has_ended = it.world.time.now >= until
                || it.still_running(team).is_empty()
                || is_short && Slot::all().all(|slot| it.is_handed_over(slot, team));
            (!has_ended).then(String::new)
        })?;
        // A node counts its replicas once per tick.
        self.run(SECOND / 5);
        for host in self.still_running(team) {
            let lost = self.world.expire_drain(host);
            self.findings.require(lost == 0, || format!("exit: host {host} loses {lost} slots"));
        }
        self.wait_for("exit", Duration::ZERO, |it| {
            it.still_running(team).first().map(|host| format!("host {host}"))
        })
    }

    /// Whether another node leads a slot, and needs no vote of the team.
    fn is_handed_over(&self, slot: Slot, team: &[usize]) -> bool {
        let others = self.members.iter().filter(|it| !team.contains(it));
        let others = others.flat_map(|it| &self.world.hosts[*it].instance);
        let leader = others.clone().filter_map(|it| it.probe(slot)).find(|it| it.serves);
        leader.is_some_and(|SlotProbe { config, .. }| {
            let voters = others.filter(|it| config.has_voter(it.node.me()));
            config.voters.len() == 2 || voters.count() >= config.majority()
        })
    }

    fn still_running(&self, hosts: &[usize]) -> Vec<usize> {
        hosts.iter().copied().filter(|it| self.world.hosts[*it].instance.is_some()).collect()
    }

    /// Whether the members know that a host's last process has left permanently.
    fn has_left(&self, host: usize) -> bool {
        let members = self.members.iter().flat_map(|it| &self.world.hosts[*it].instance);
        let mut known = members.flat_map(|it| it.node.members());
        known.any(|it| it.name == self.name(host) && !it.state.is_live() && !it.returns)
    }
}
