//! Operator actions and what the operator sees, under virtual time: leaves, TCP-only and UDP-only
//! partitions, `status`, `/readyz` and the server log.

mod cache;
mod cache_state;
mod capacity;
mod clocks;
mod committed_messages;
mod cuts;
mod follower_reads;
mod forwarded;
mod handovers;
mod healthy;
mod home;
mod hot_slots;
mod large;
mod leaving;
mod links;
mod log;
mod members;
mod pace;
mod read_only;
mod read_permits;
mod relays;
mod retirement;
mod signals;
mod slot_map;
mod slow_nodes;
mod status;
mod subscribers;
mod team_stops;
mod teams;
mod upgrade;
mod user_voters;
mod workers;

use std::ops::Range;
use std::time::Duration;

use piccolo_admin_api::verdict::{Grade, TWO_REPLICAS_WARNING};
use piccolo_core::node::Persistence;
use piccolo_schema::ids::Slot;
use piccolo_sim::status_check::StatusCheck;
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

const SECOND: Duration = Duration::from_secs(1);

const SEEDS: Range<u64> = 0..2;

/// A settled cluster whose status is checked from now on, and that has logged nothing yet.
fn cluster(seed: u64, nodes: usize, replicas: usize, has_disks: bool) -> World {
    let shards: Vec<u16> = (0..nodes).map(|host| 1 + ((seed >> host) % 2) as u16).collect();
    let mut world = World::with_replicas(seed, &shards, replicas);
    for host in (0..nodes).filter(|_| has_disks) {
        world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
    }
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    world.status_check = Some(StatusCheck::default());
    world.checkers.allow_slow_replies = true;
    world.run(2 * SECOND);
    world.log_lines.clear();
    world.warnings.clear();
    world
}

/// The grade and the findings of `piccolo status` at a host.
fn status_at(world: &mut World, host: usize) -> (Grade, String) {
    let verdict = world.instance(host).verdict();
    let texts: Vec<String> = verdict.findings.into_iter().map(|finding| finding.text).collect();
    (verdict.state, texts.join("\n"))
}

/// Runs until the cluster settles. Within two more seconds, every node's status must be OK, with no
/// finding but the one that two replicas always have, and that of a loss which was logged.
fn settle_and_assert_ok(world: &mut World) {
    world.run(2 * SECOND);
    world.settle(120 * SECOND);
    world.run_until("every node says OK and ready", 2 * SECOND, |world| {
        let findings = if world.hosts[0].replicas == 2 { TWO_REPLICAS_WARNING } else { "" };
        let has_loss = world.log_lines.iter().any(|(_, text)| text.starts_with("DATA LOST"));
        world.running().into_iter().all(|host| {
            let (grade, text) = status_at(world, host);
            let others = text.lines().filter(|it| !(has_loss && it.contains("DATA LOST")));
            grade == Grade::Ok && others.eq(findings.lines())
        })
    });
}

/// The number of slots that these hosts serve under a lease.
fn leased_by(world: &mut World, hosts: &[usize]) -> usize {
    let now = world.time.now;
    let leased = |host: &usize| {
        let instance = world.instance(*host);
        let probes = Slot::all().filter_map(|slot| instance.probe(slot));
        probes
            .filter(|probe| probe.serves && probe.leased_until > instance.clock(now).moment)
            .count()
    };
    hosts.iter().map(leased).sum()
}

fn has_warned(world: &World, host: usize, pattern: &str) -> bool {
    world.warnings.iter().any(|(by, text)| *by == host && text.contains(pattern))
}
