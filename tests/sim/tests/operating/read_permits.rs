//! What read permits cost: messages, and the time for which writes wait for a holder.

use std::collections::BTreeMap;

use piccolo_core::shard::Acks;
use piccolo_schema::arena::Arena;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::link::{self, Item};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::history::{Kind, Register};
use piccolo_sim::{for_seeds, traffic};

use super::*;
use crate::clocks::request;

const LEADER: usize = 0;
/// The writers' host. It has no readers, and so no permits.
const ENTRY: usize = 1;
const HOLDER: usize = 2;
/// A host that does not run at first.
const SPARE: usize = 3;

const KEY_COUNT: usize = 24;
const STEP: Duration = Duration::from_millis(10);

/// The wait for a lease that is no longer renewed.
const LEASE_WAIT: Range<Duration> = Duration::from_millis(400)..Duration::from_millis(1200);
const SHORT_WAIT: Range<Duration> = Duration::ZERO..Duration::from_millis(250);

/// Each key has a reader at the holder, which panics at a stale value, and a writer.
struct Scenario {
    world: World,
    readers: Vec<usize>,
    writers: Vec<usize>,
    steps: usize,
}

/// Hosts with unequal numbers of shards. Even seeds have disks.
fn hosts(seed: u64, replicas: usize) -> World {
    let mut world = World::with_replicas(seed, &[1 + 2 * (seed % 2) as u16, 1, 2, 1, 1], replicas);
    world.hosts.iter_mut().for_each(|host| host.has_local_reads = true);
    world.checkers.allow_slow_replies = true;
    if seed.is_multiple_of(2) {
        give_drives(&mut world, SyncPolicy::EverySecond);
    }
    world
}

fn give_drives(world: &mut World, sync: SyncPolicy) {
    for host in 0..world.hosts.len() {
        world.give_drive(host, Persistence::Keys, sync);
        world.drive(host).segment_bytes = Some(2 << 20);
    }
}

impl Scenario {
    /// Three nodes, and keys for which the holder has permits from the leader.
    fn new(seed: u64) -> Self {
        let mut it = Self::start(hosts(seed, 3));
        it.assert_permits(true);
        it
    }

    fn start(mut world: World) -> Self {
        let nodes = world.hosts[0].replicas;
        start_all(&mut world, nodes);
        world.settle(60 * SECOND);
        let all = (0..10_000).map(|number| Register::new(Kind::Number, &number.to_string(), 0));
        let led = all.filter(|it| world.server_of(it.slot()) == Some(LEADER));
        world.history.registers = led.take(KEY_COUNT).collect();
        let [readers, writers] = [HOLDER, ENTRY]
            .map(|host| (0..KEY_COUNT).map(|_| world.add_scripted_client(host)).collect());
        let mut it = Self { world, readers, writers, steps: 0 };
        it.load(SECOND);
        it
    }

    /// Reads a third of the keys, and possibly writes one.
    fn step(&mut self, with_write: bool) {
        let Self { world, readers, writers, steps } = self;
        *steps += 1;
        let reads = (*steps % 3..KEY_COUNT).step_by(3).map(|key| (readers[key], key));
        let write = with_write.then_some(*steps % KEY_COUNT).map(|key| (writers[key], key));
        for (client, key) in reads.chain(write) {
            if world.clients[client].in_flight() + world.clients[client].script.len() == 0 {
                let commands = if client == readers[key] {
                    traffic::read(world, key)
                } else {
                    vec![traffic::overwrite(world, key)]
                };
                world.clients[client].script.extend(commands);
                world.schedule_client(client, 0);
            }
        }
        world.run(STEP);
    }

    /// Reads and writes, and returns the longest wait of a write.
    fn load(&mut self, span: Duration) -> Duration {
        let (until, mut longest) = (self.world.time.now + span, Duration::ZERO);
        while self.world.time.now < until {
            self.step(true);
            let open = self.writers.iter().filter_map(|it| self.world.clients[*it].oldest());
            longest = open.map(|it| self.world.time.now.since(it.1)).fold(longest, Duration::max);
        }
        longest
    }

    /// Under load, no write may fail, and the longest wait must be in the range.
    #[track_caller]
    fn assert_wait(&mut self, event: &str, span: Duration, expected: &Range<Duration>) {
        let wait = self.load(span);
        let error = self.world.history.errors.iter().find(|it| self.writers.contains(&it.0));
        assert!(
            expected.contains(&wait) && error.is_none(),
            "{event}: writes wait up to {wait:?}, with error {error:?}\n{}",
            self.world.describe()
        );
    }

    /// Under load, the holder must serve most of its reads, or none.
    #[track_caller]
    fn assert_permits(&mut self, has_permits: bool) {
        let before = self.world.read_counts();
        self.load(SECOND / 2);
        let after = self.world.read_counts();
        let (served, forwarded) =
            (after.at_followers - before.at_followers, after.forwarded - before.forwarded);
        assert!(
            if has_permits { served > 2 * forwarded } else { served == 0 && forwarded > 0 },
            "{served} reads under a permit, and {forwarded} forwarded\n{}",
            self.world.describe()
        );
    }

    /// The requests between nodes during `action`, apart from pings: (for permits, others).
    fn requests(&mut self, action: impl FnOnce(&mut Self)) -> (usize, usize) {
        self.world.network.capture = Some(BTreeMap::new());
        action(self);
        let (mut for_permits, mut others) = (0, 0);
        for stream in self.world.network.capture.take().expect("it was set").values() {
            let mut rest = &stream[..];
            while let Some(frame) =
                frame_bytes(rest).expect("frames").and_then(|it| rest.split_off(..it))
            {
                link::read(frame, &mut Arena::default(), |item| {
                    let Item::Request { request, .. } = item else { return };
                    match ShardMessage::decode(request.body) {
                        Some(ShardMessage::PermitRequest(_) | ShardMessage::PermitGrant(_)) => {
                            for_permits += 1;
                        }
                        _ => others += usize::from(!request.body.ends_with(b"PING\r\n")),
                    }
                })
                .expect("a valid frame");
            }
        }
        (for_permits, others)
    }

    fn suspensions(&mut self) -> u64 {
        self.world.instance(LEADER).shared.iter().map(|it| it.local_reads.suspensions.get()).sum()
    }
}

fn cut_to_holder(world: &mut World) {
    world.network.cuts.extend([(LEADER, HOLDER), (ENTRY, HOLDER)]);
}

fn cut_from_holder(world: &mut World) {
    world.network.cuts.extend([(HOLDER, LEADER), (HOLDER, ENTRY)]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_read_under_a_permit_sends_no_message() {
    for_seeds("a_read_under_a_permit_sends_no_message", SEEDS, |seed| {
        let mut it = Scenario::new(seed);
        it.world.run(SECOND / 10);
        let replies = it.world.history.replies;
        let reading = it.requests(|it| (0..100).for_each(|_| it.step(false)));
        assert_eq!(it.world.history.replies - replies, 100 * KEY_COUNT as u64 / 3);
        // The leases are renewed for a while after the last read. Either second may have one round
        // of renewals more.
        let (renewals, _) = it.requests(|it| it.world.run(SECOND));
        assert!(reading.0 <= renewals * 4 / 3 && reading.1 == 0, "{reading:?}, {renewals}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_idle_cluster_sends_nothing_for_permits() {
    for_seeds("an_idle_cluster_sends_nothing_for_permits", SEEDS, |seed| {
        let mut it = Scenario::new(seed);
        assert_ne!(it.requests(|it| it.world.run(4 * SECOND)).0, 0);
        assert_eq!(it.requests(|it| it.world.run(10 * SECOND)).0, 0);
        it.world.pause(HOLDER, 2 * SECOND);
        it.assert_wait("a pause of an idle follower", SECOND, &SHORT_WAIT);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_failed_holder_delays_writes_for_one_lease() {
    for_seeds("a_failed_holder_delays_writes_for_one_lease", SEEDS, |seed| {
        let check = |name, inject: fn(&mut World)| {
            let mut it = Scenario::new(seed);
            inject(&mut it.world);
            it.assert_wait(name, 3 * SECOND / 2, &LEASE_WAIT);
            it.assert_wait(name, 3 * SECOND, &SHORT_WAIT);
        };
        check("a crash", |world| world.kill(HOLDER));
        check("a pause", |world| world.pause(HOLDER, 3 * SECOND));
        check("a stall of shard 0", |world| world.stall_shard(HOLDER, 0, 3 * SECOND));
        check("a stall of shard 1", |world| world.stall_shard(HOLDER, 1, 3 * SECOND));
        check("a cut from the holder", cut_from_holder);
        check("a cut to the holder", cut_to_holder);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_graceful_stop_waits_for_no_lease() {
    for_seeds("a_graceful_stop_waits_for_no_lease", SEEDS, |seed| {
        for (name, host) in [("the holder", HOLDER), ("the leader", LEADER)] {
            let mut it = Scenario::new(seed);
            it.world.terminate(host);
            it.assert_wait(&format!("{name} stops"), 4 * SECOND, &SHORT_WAIT);
            it.world.start(host, &StartMode::Join(vec![ENTRY]));
            it.assert_wait(&format!("{name} returns"), 8 * SECOND, &SHORT_WAIT);
            it.assert_permits(true);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_handover_to_a_home_node_waits_for_no_lease() {
    for_seeds("a_handover_to_a_home_node_waits_for_no_lease", SEEDS, |seed| {
        let mut world = hosts(seed, 3);
        world.allow_gathering();
        let mut it = Scenario::start(world);
        it.assert_permits(true);
        it.assert_wait("the leaders gather", 25 * SECOND, &SHORT_WAIT);
        assert_eq!(leased_by(&mut it.world, &[ENTRY]), usize::from(Slot::COUNT));
        it.assert_permits(true);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn permits_do_not_prolong_the_handover_for_a_stalled_disk() {
    let [with, without] = [true, false].map(|has_permits| {
        let mut world = hosts(0, 3);
        world.hosts.iter_mut().for_each(|host| host.has_local_reads = has_permits);
        let mut it = Scenario::start(world);
        it.assert_permits(has_permits);
        it.world.drive(LEADER).stalled_until = it.world.time.now + 100 * SECOND;
        let wait = it.load(8 * SECOND);
        assert_eq!(leased_by(&mut it.world, &[LEADER]), 0);
        wait
    });
    assert!(with < without + LEASE_WAIT.start, "writes wait {with:?}, and otherwise {without:?}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn joining_and_leaving_wait_for_no_lease() {
    for_seeds("joining_and_leaving_wait_for_no_lease", SEEDS, |seed| {
        for leaver in [HOLDER, LEADER] {
            let mut it = Scenario::new(seed);
            it.world.start(SPARE, &StartMode::Join(vec![ENTRY]));
            it.assert_wait("a node joins", 8 * SECOND, &SHORT_WAIT);
            assert_eq!(it.world.unsettled_reason(), None);
            it.world.leave(leaver);
            it.assert_wait(&format!("host {leaver} leaves"), 8 * SECOND, &SHORT_WAIT);
            assert!(!it.world.running().contains(&leaver), "{}", it.world.describe());
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_stalled_disk_of_a_holder_blocks_no_write() {
    for_seeds("the_stalled_disk_of_a_holder_blocks_no_write", SEEDS, |seed| {
        for sync in [SyncPolicy::EverySecond, SyncPolicy::Always] {
            let mut world = hosts(seed, 3);
            give_drives(&mut world, sync);
            let mut it = Scenario::start(world);
            it.assert_permits(true);
            it.world.drive(HOLDER).stalled_until = it.world.time.now + 6 * SECOND;
            it.assert_wait(&format!("{sync:?}"), 8 * SECOND, &SHORT_WAIT);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_follower_that_keeps_stalling_loses_its_permits_for_a_while() {
    for_seeds("a_follower_that_keeps_stalling_loses_its_permits_for_a_while", SEEDS, |seed| {
        let mut it = Scenario::new(seed);
        let stall = |it: &mut Scenario| {
            it.world.stall_shards(HOLDER, 15 * STEP);
            it.load(25 * STEP)
        };
        assert!(stall(&mut it) >= 10 * STEP && it.suspensions() == 0);
        let waits: Vec<Duration> = (0..32).map(|_| stall(&mut it)).collect();
        assert!(waits[28..].iter().all(|wait| *wait < 10 * STEP), "{waits:?}");
        assert!(it.suspensions() > 0 && has_warned(&it.world, LEADER, "node-2 keeps delaying"));
        it.assert_permits(false);
        it.load(10 * SECOND);
        it.assert_permits(true);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_setting_changes_under_load_at_either_node() {
    for_seeds("the_setting_changes_under_load_at_either_node", SEEDS, |seed| {
        let mut it = Scenario::new(seed);
        for (host, value) in [(HOLDER, "no"), (HOLDER, "yes"), (LEADER, "no"), (LEADER, "yes")] {
            request(&mut it.world, host, &[format!("CONFIG SET local-reads {value}")]);
            it.assert_wait(&format!("{value} at host {host}"), SECOND, &SHORT_WAIT);
            it.assert_permits(value == "yes");
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leader_that_restarts_at_once_honors_its_permits() {
    for_seeds("a_leader_that_restarts_at_once_honors_its_permits", SEEDS, |seed| {
        for was_stopping in [false, true] {
            let mut it = Scenario::new(2 * seed);
            // The holder learns nothing of what follows, and reads until its lease expires.
            cut_to_holder(&mut it.world);
            cut_from_holder(&mut it.world);
            let served = it.world.read_counts().at_followers;
            if was_stopping {
                it.world.terminate(LEADER);
                it.load(SECOND / 10);
            }
            it.world.kill(LEADER);
            it.world.start(LEADER, &StartMode::Join(vec![ENTRY]));
            it.load(6 * SECOND);
            assert!(it.world.read_counts().at_followers > served + 10 * KEY_COUNT as u64);
            it.world.history.errors.clear();
            it.assert_wait("the majority serves", SECOND, &SHORT_WAIT);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leader_that_replies_before_the_commit_issues_no_permit() {
    let mut world = hosts(0, 3);
    world.hosts[LEADER].acks = Acks::Leader;
    Scenario::start(world).assert_permits(false);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn five_replicas_get_no_permit() {
    let mut it = Scenario::start(hosts(0, 5));
    assert_eq!(it.requests(|it| it.assert_permits(false)).0, 0);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_long_script_does_not_await_a_revocation_in_every_slot() {
    // After a MULTI's script in one slot, each call is a step of its own.
    const COMMANDS: [&str; 4] = [
        "MULTI",
        "EVAL return(0) 1 a",
        "EVAL for\ti=1,3000\tdo\tassert(redis.call('INCR',i..'n'))end 0",
        "EXEC",
    ];
    let mut world = hosts(1, 3);
    world.allow_gathering();
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    world.gather_leaders(LEADER);
    let network = &mut world.network.conditions;
    (network.delay_micros, network.loss) = ((4000, 4000), 0.0);
    let keys: Vec<_> = (1..=3000).map(|number| format!("{number}n")).collect();
    request(&mut world, HOLDER, &[format!("EXISTS {}", keys.join(" "))]);
    world.run(SECOND / 10);
    let started_at = world.time.now;
    request(&mut world, LEADER, &COMMANDS.map(String::from));
    let round_trips = world.time.now.since(started_at).as_millis() / 8;
    assert!((120..200).contains(&round_trips), "{round_trips}");
}
