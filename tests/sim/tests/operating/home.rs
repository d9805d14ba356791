//! Leaders gather on one node while that saves round trips.

use piccolo_admin_api::leaders::HomeReason;
use piccolo_core::shard::ListenerKind;
use piccolo_schema::ids::Term;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};

use super::*;

const STEP: Duration = Duration::from_millis(20);
const ALL: usize = Slot::COUNT as usize;

/// `#` stands for a number that differs in each operation.
const SET: &str = "SET k# v";
const TWO_KEYS: &str = "MULTI; SET a# v; SET b# v; EXEC";
const HOT_KEY: &str = "MULTI; SET a# v; INCR hot; EXEC";

/// Three nodes with round trips of 1 ms and fsyncs of 2 ms.
struct Scenario {
    world: World,
    clients: Vec<usize>,
    operations: usize,
    /// How busy a node is if it leads all slots. Simulated turns take no time.
    busy_percent: u32,
}

impl Scenario {
    fn new(seed: u64, client_hosts: &[usize]) -> Self {
        let mut world = World::with_replicas(seed, &[1 + seed as u16 % 2; 3], 3);
        world.allow_gathering();
        (0..3).for_each(|host| world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond));
        // As on a real node. Each new segment costs blocking fsyncs.
        (0..3).for_each(|host| world.drive(host).segment_bytes = Some(2 << 20));
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        (0..3).for_each(|host| world.set_fsync_time(host, Duration::from_millis(2)));
        world.network.conditions.delay_micros = (500, 500);
        world.status_check = Some(StatusCheck::default());
        world.run(2 * SECOND);
        let mut it = Self { world, clients: Vec::new(), operations: 0, busy_percent: 0 };
        it.connect(client_hosts);
        it
    }

    fn connect(&mut self, hosts: &[usize]) {
        self.clients = hosts.iter().map(|host| self.world.add_scripted_client(*host)).collect();
    }

    /// Returns a new client that has had the reply to `command`.
    fn call(&mut self, command: &str) -> usize {
        let client = self.world.add_scripted_client(1);
        self.world.clients[client].script.push_back((line(command), Expected::Any));
        self.world.finish_script(client);
        client
    }

    /// Each client repeats `operation`, at most once per step. None may get an error, and all
    /// nodes must stay ready.
    fn load(&mut self, operation: &str, seconds: u32) {
        for _ in 0..(seconds * SECOND).as_millis() / STEP.as_millis() {
            for &index in &self.clients {
                let client = &mut self.world.clients[index];
                if client.in_flight() == 0 && client.script.is_empty() {
                    self.operations += 1;
                    let text = operation.replace('#', &(self.operations % 500).to_string());
                    client.script.extend(text.split("; ").map(|it| (line(it), Expected::Any)));
                    self.world.schedule_client(index, 0);
                }
            }
            self.world.run(STEP);
            for (host, led) in self.counts().into_iter().enumerate() {
                let busy = STEP * self.busy_percent * led as u32 / (100 * ALL as u32);
                let instance = self.world.instance(host);
                instance.shards[0].shard.record_turn_duration(busy);
                assert_eq!(instance.node.not_ready_because(), None, "host {host}");
            }
        }
        assert_eq!(self.world.history.errors, []);
    }

    fn counts(&mut self) -> [usize; 3] {
        [0, 1, 2].map(|host| {
            self.world.instance(host).shared.iter().map(|it| it.slots_led.get() as usize).sum()
        })
    }

    /// Every transfer raises a term.
    fn terms(&mut self) -> Vec<Term> {
        let instance = self.world.instance(0);
        Slot::all().map(|slot| instance.probe(slot).expect("a replica").term).collect()
    }

    #[track_caller]
    fn assert_moves_nothing(&mut self, operation: &str, seconds: u32) {
        let terms = self.terms();
        self.load(operation, seconds);
        assert!(self.terms() == terms, "{operation} moves leaders: {}", self.world.describe());
    }

    /// Returns the host that leads all slots.
    #[track_caller]
    fn assert_gathered(&mut self, reason: HomeReason) -> usize {
        let (counts, node) = (self.counts(), &self.world.instance(0).node);
        let work: Vec<_> = node.reports().map(|(_, report)| report.home).collect();
        let Some(home) = counts.iter().position(|led| *led == ALL) else {
            panic!("{counts:?} with {work:?}: {}", self.world.describe())
        };
        for host in 0..3 {
            let shown = self.world.instance(host).node.home_node().map(|it| (it.node, it.reason));
            assert_eq!(shown, Some((format!("node-{home}"), reason)), "{work:?}");
            let held = self.world.instance(host).node.held_replicas().into_values();
            assert_eq!(held.map(|it| it.slots as usize).collect::<Vec<_>>(), [ALL; 3]);
            assert_eq!(status_at(&mut self.world, host), (Grade::Ok, String::new()));
        }
        home
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn leaders_follow_the_clients_within_30_seconds() {
    for_seeds("leaders_follow_the_clients_within_30_seconds", SEEDS, |seed| {
        let mut it = Scenario::new(seed, &[1; 3]);
        let spread = it.counts();
        it.load(TWO_KEYS, 25);
        assert_eq!(it.assert_gathered(HomeReason::Clients), 1);
        it.connect(&[2; 3]);
        it.load("GET k#", 25);
        assert_eq!(it.assert_gathered(HomeReason::Clients), 2);
        it.connect(&[0, 1, 2]);
        it.assert_moves_nothing("GET k#", 50);
        it.load("GET k#", 20);
        assert_eq!(it.counts(), spread);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_fourth_node_spreads_the_leaders_at_once() {
    for_seeds("a_fourth_node_spreads_the_leaders_at_once", 0..1, |seed| {
        let mut world = World::with_replicas(seed, &[1; 4], 3);
        world.allow_gathering();
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        world.gather_leaders(0);
        world.start(3, &StartMode::Join(vec![0]));
        world.run_until("the claim ends", 3 * SECOND, |world| {
            (0..4).all(|host| world.instance(host).node.home_node().is_none())
        });
        world.settle(60 * SECOND);
        world.run(2 * SECOND);
        let mut it = Scenario { world, clients: Vec::new(), operations: 0, busy_percent: 0 };
        let spread = it.counts();
        it.connect(&[0; 3]);
        it.load(HOT_KEY, 25);
        assert_eq!(it.counts(), spread);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn gathering_and_spreading_abort_no_watch() {
    for_seeds("gathering_and_spreading_abort_no_watch", 0..2, |seed| {
        let mut it = Scenario::new(seed, &[0; 3]);
        let spread = it.counts();
        let keys: Vec<_> = (0..30).map(|key| format!("{{k{key}}}absent")).collect();
        let watcher = it.call(&format!("WATCH {}", keys.join(" ")));
        it.load(SET, 20);
        it.assert_gathered(HomeReason::Clients);
        it.call("CONFIG SET leader-placement spread");
        it.load(SET, 6);
        assert_eq!(it.counts(), spread);
        let commands = ["MULTI", "INCR n", "EXEC"].map(|it| (line(it), Expected::Recorded));
        it.world.clients[watcher].script.extend(commands);
        it.world.finish_script(watcher);
        let executed = Value::Array(Some(vec![Value::Integer(1)]));
        assert_eq!(it.world.clients[watcher].replies.pop(), Some(executed));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn frequent_transactions_of_spread_clients_gather_leaders() {
    for_seeds("frequent_transactions_of_spread_clients_gather_leaders", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[0, 1]);
        it.load(TWO_KEYS, 25);
        it.assert_gathered(HomeReason::Transactions);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_saturated_home_node_spreads_its_leaders_for_good() {
    for_seeds("a_saturated_home_node_spreads_its_leaders_for_good", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[0; 2]);
        let spread = it.counts();
        it.load(SET, 25);
        it.assert_gathered(HomeReason::Clients);
        it.busy_percent = 90;
        it.load(SET, 20);
        assert_eq!(it.counts(), spread);
        it.assert_moves_nothing(SET, 100);
        it.connect(&[1; 2]);
        it.assert_moves_nothing(SET, 30);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_change_of_load_moves_leaders_until_an_import_has_ended() {
    for_seeds("no_change_of_load_moves_leaders_until_an_import_has_ended", 0..2, |seed| {
        let mut it = Scenario::new(seed, &[1; 3]);
        it.world.read_changes_for_import(1);
        it.assert_moves_nothing(SET, 30);
        it.load(SET, 25);
        assert_eq!(it.assert_gathered(HomeReason::Clients), 1);
        // Only the home node has the import's requests now.
        for hosts in [[2; 3], [0, 1, 2], [0, 1, 2], [0, 1, 2]] {
            it.connect(&hosts);
            it.world.read_changes_for_import(2);
            it.assert_moves_nothing(SET, 25);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_overload_spreads_leaders_although_an_import_follows() {
    for_seeds("an_overload_spreads_leaders_although_an_import_follows", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[0; 2]);
        let spread = it.counts();
        it.world.gather_leaders(0);
        it.world.read_changes_for_import(0);
        it.busy_percent = 90;
        it.load(SET, 20);
        assert_eq!(it.counts(), spread);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn health_checks_and_cluster_clients_gather_nothing() {
    for_seeds("health_checks_and_cluster_clients_gather_nothing", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[0; 3]);
        it.assert_moves_nothing("PING; ROLE; CLIENT ID", 25);
        it.connect(&[0; 3]);
        for &index in &it.clients {
            it.world.clients[index].listener_kind = ListenerKind::Cluster;
        }
        it.assert_moves_nothing("GET k", 25);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_setting_of_any_node_spreads_the_leaders() {
    for_seeds("the_setting_of_any_node_spreads_the_leaders", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[2]);
        let spread = it.counts();
        it.world.gather_leaders(0);
        it.load("CONFIG SET leader-placement spread", 1);
        it.connect(&[0; 3]);
        it.load(SET, 25);
        assert_eq!(it.counts(), spread);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_subscriber_gets_every_keyspace_event_while_leaders_gather_and_spread() {
    let name = "a_subscriber_gets_every_keyspace_event_while_leaders_gather_and_spread";
    for_seeds(name, SEEDS, |seed| {
        let (operation, events) = [(SET, 1), (HOT_KEY, 2), (TWO_KEYS, 2)][seed as usize % 3];
        let mut it = Scenario::new(seed, &[0]);
        it.world.checkers.allow_slow_replies = true;
        let spread = it.counts();
        it.call("CONFIG SET notify-keyspace-events EA");
        it.world.run(SECOND);
        let subscriber = it.call("PSUBSCRIBE __keyevent*");
        it.world.expect_replies(subscriber, 100_000);
        it.connect(&[0; 4]);
        it.load(operation, 14);
        // Votes now take longer than the election timeout, or transactions stay prepared for long.
        let fsync_time = Duration::from_millis(if operation == SET { 400 } else { 10 });
        (0..3).for_each(|host| it.world.set_fsync_time(host, fsync_time));
        it.load(operation, 14);
        // The hot key's slot stays while it always has a prepared transaction.
        assert!(it.counts()[0] >= ALL - usize::from(operation == HOT_KEY), "{:?}", it.counts());
        it.call("CONFIG SET leader-placement spread");
        it.load(operation, 10);
        it.world.run(3 * SECOND);
        assert_eq!(it.counts(), spread);
        let client = &it.world.clients[subscriber];
        assert_eq!(client.lost_connections, [], "{:?}", it.world.log_lines);
        assert_eq!(client.replies.len(), events * it.operations);
        // The earlier transfers must not make a failover look like one.
        it.world.cut_power(2);
        it.world.run_until("a failover disconnects the subscriber", 10 * SECOND, |world| {
            !world.clients[subscriber].lost_connections.is_empty()
        });
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn nodes_that_lead_nothing_serve_all_kinds_of_clients() {
    for_seeds("nodes_that_lead_nothing_serve_all_kinds_of_clients", 0..1, |seed| {
        let mut it = Scenario::new(seed, &[1, 2]);
        it.world.gather_leaders(0);
        it.world.add_busy_clients(2, &[1, 2], 20);
        it.world.add_cluster_clients(2, &[1, 2], 20);
        it.assert_moves_nothing("DBSIZE; SCAN 0; RANDOMKEY; INFO; SENTINEL CKQUORUM mymaster", 2);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_home_node_fails_over_within_two_seconds() {
    for_seeds("the_home_node_fails_over_within_two_seconds", SEEDS, |seed| {
        let (mut world, home) = (Scenario::new(seed, &[]).world, seed as usize % 3);
        world.gather_leaders(home);
        world.run(2 * SECOND);
        assert_eq!(leased_by(&mut world, &[home]), ALL);
        world.cut_power(home);
        let outage = world.longest_outage(10 * SECOND);
        assert!(outage <= 2 * SECOND, "{outage:?}");
        assert_eq!(world.instance((home + 1) % 3).node.home_node(), None);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_without_a_majority_shows_no_failed_home_node() {
    for_seeds("a_node_without_a_majority_shows_no_failed_home_node", 0..1, |seed| {
        let mut world = Scenario::new(seed, &[]).world;
        world.gather_leaders(0);
        world.cut_power(0);
        world.cut_power(1);
        world.run(6 * SECOND);
        assert_eq!(world.instance(2).node.home_node(), None);
    });
}
