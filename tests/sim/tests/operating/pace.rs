//! Rebalancing yields to clients, unless it repairs slots or a node is stopping.

use piccolo_core::shard::MigrationBudget;
use piccolo_sim::cluster::StartMode;

use super::*;

const STEP: Duration = Duration::from_millis(10);

const DATA_BYTES: usize = 32 << 20;

/// Each change below makes some leader send a fifth of the data or more. That takes most of a
/// second at the least pace, and far less at the full one.
const YIELDING: Range<Duration> = Duration::from_millis(600)..Duration::from_secs(4);

/// Nodes with one shard, and room for a fourth.
struct Testbed {
    world: World,
    /// The host that has clients, and whose shard is 90 % busy.
    busy_host: Option<usize>,
}

impl Testbed {
    fn new(nodes: usize) -> Self {
        let mut world = World::with_replicas(0, &[1; 4], 3);
        world.network.conditions.delay_micros = (30, 60);
        world.network.conditions.window_bytes = 1 << 20;
        world.checkers.allow_slow_replies = true;
        start_all(&mut world, nodes);
        world.settle(60 * SECOND);
        for slot in Slot::all() {
            world.fill_slot(slot, DATA_BYTES / usize::from(Slot::COUNT), 0);
        }
        Self { world, busy_host: None }
    }

    fn join(&mut self) {
        self.world.start(3, &StartMode::Join(vec![0]));
    }

    fn make_busy(&mut self, host: usize) {
        self.world.add_busy_clients(1, &[host], 2);
        self.busy_host = Some(host);
        (0..100).for_each(|_| self.step());
    }

    fn step(&mut self) {
        self.world.run(STEP);
        if let Some(host) = self.busy_host {
            self.world.instance(host).shards[0].shard.record_turn_duration(STEP * 9 / 10);
        }
    }

    /// The time in which snapshots are sent, up to the first pause of a second.
    fn copying_time(&mut self) -> Duration {
        let deadline = self.world.time.now + 120 * SECOND;
        let (mut before, mut copied_at) = (self.sent_bytes(), Vec::new());
        while copied_at.last().is_none_or(|at| self.world.time.now.since(*at) < SECOND) {
            assert!(self.world.time.now < deadline, "{}", self.world.describe());
            self.step();
            let sent = self.sent_bytes();
            // The clients send far less.
            if sent > std::mem::replace(&mut before, sent) + (60 << 10) {
                copied_at.push(self.world.time.now);
            }
        }
        copied_at[copied_at.len() - 1].since(copied_at[0])
    }

    fn sent_bytes(&mut self) -> u64 {
        let hosts = self.world.running().into_iter();
        hosts.map(|host| self.world.instance(host).shared[0].snapshot_bytes.get()).sum()
    }

    #[track_caller]
    fn assert_yields(mut self, is_expected: bool) {
        let time = self.copying_time();
        let expected = if is_expected { YIELDING } else { Duration::ZERO..YIELDING.start / 2 };
        assert!(expected.contains(&time), "copying took {time:?}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_join_without_clients_does_not_yield() {
    let mut testbed = Testbed::new(3);
    testbed.join();
    testbed.assert_yields(false);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_join_yields_to_the_clients_of_a_sender_or_of_the_receiver() {
    for host in [0, 3] {
        let mut testbed = Testbed::new(3);
        testbed.join();
        testbed.make_busy(host);
        testbed.assert_yields(true);
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_step_limit_of_zero_turns_the_pace_off() {
    let mut testbed = Testbed::new(3);
    for host in 0..3 {
        let budget = MigrationBudget { steps_per_second: 0, ..MigrationBudget::default() };
        testbed.world.instance(host).shards[0].shard.set_migration_budget(budget);
    }
    testbed.join();
    testbed.make_busy(0);
    testbed.assert_yields(false);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_leave_yields_unless_it_is_urgent_or_the_node_is_told_to_stop() {
    for (stops, is_urgent) in [(false, false), (true, false), (false, true)] {
        let mut testbed = Testbed::new(4);
        testbed.make_busy(0);
        testbed.world.leave(3);
        if is_urgent {
            testbed.world.instance(3).node.make_leave_urgent();
        }
        if stops {
            testbed.world.terminate(3);
        }
        testbed.assert_yields(!stops && !is_urgent);
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_repair_does_not_yield() {
    let mut testbed = Testbed::new(4);
    testbed.world.kill(3);
    testbed.make_busy(0);
    testbed.assert_yields(false);
}
