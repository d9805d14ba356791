//! The leaders of hot slots follow the load.

use piccolo_core::stats::activity;
use piccolo_schema::ids::Term;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::command;

use super::*;

/// Many keys make a node busy with few commands.
const KEYS_PER_COMMAND: usize = 32;
const COMMANDS_PER_SECOND: usize = 600;

/// Three nodes with a client at host 0, which at first leads the six `slots`.
struct Scenario {
    world: World,
    client: usize,
    slots: Vec<Slot>,
}

impl Scenario {
    fn new(seed: u64, has_disks: bool) -> Self {
        let mut world = cluster(seed, 3, 3, has_disks);
        let slots = Slot::all().filter(|slot| world.server_of(*slot) == Some(0)).take(6).collect();
        Self { client: world.add_scripted_client(0), world, slots }
    }

    /// Loads these slots evenly, mostly with reads.
    fn load(&mut self, slots: &[Slot], seconds: usize, mut check: impl FnMut(&mut World)) {
        let key_in = |slot: &Slot| {
            (0..u32::MAX).map(|it| it.to_string().into_bytes()).find(|it| slot_of(it) == *slot)
        };
        let keys: Vec<_> = slots.iter().filter_map(key_in).collect();
        let mut keys = keys.iter().cycle();
        for _ in 0..seconds * 10 {
            let script = &mut self.world.clients[self.client].script;
            script.push_back((command(&[b"INCR", keys.next().expect("a key")]), Expected::Any));
            for key in keys.by_ref().take(COMMANDS_PER_SECOND / 10) {
                let words = [&[&b"EXISTS"[..]][..], &[&key[..]; KEYS_PER_COMMAND]].concat();
                script.push_back((command(&words), Expected::Any));
            }
            self.world.schedule_client(self.client, 0);
            self.world.run(SECOND / 10);
            check(&mut self.world);
        }
    }

    fn load_all(&mut self, seconds: usize) {
        self.load(&self.slots.clone(), seconds, |_| ());
    }

    fn led_by(&self, host: usize) -> Vec<Slot> {
        self.slots.iter().copied().filter(|it| self.world.server_of(*it) == Some(host)).collect()
    }

    fn counts(&self) -> [usize; 3] {
        [0, 1, 2].map(|host| self.led_by(host).len())
    }

    /// Every transfer raises a term.
    fn terms(&mut self) -> Vec<Term> {
        Slot::all()
            .map(|slot| self.world.instance(0).probe(slot).expect("a replica").term)
            .collect()
    }

    fn snapshots(&mut self) -> u64 {
        (0..3).map(|host| self.world.instance(host).snapshots()).sum()
    }
}

fn assert_ready_and_not_rebalancing(world: &mut World) {
    for host in 0..3 {
        let node = &world.instance(host).node;
        assert_eq!(node.not_ready_because(), None);
        assert!(node.reports().all(|(_, report)| report.left == 0));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn six_hot_slots_spread_within_a_minute_and_then_stay() {
    for_seeds("six_hot_slots_spread_within_a_minute_and_then_stay", 1..2, |seed| {
        let mut it = Scenario::new(seed, seed % 2 == 0);
        let snapshots = it.snapshots();
        it.load(&it.slots.clone(), 60, assert_ready_and_not_rebalancing);
        assert_eq!(it.counts(), [2, 2, 2]);
        let terms = it.terms();
        it.load_all(600);
        assert_eq!((it.terms(), it.snapshots()), (terms, snapshots));
        settle_and_assert_ok(&mut it.world);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn one_hot_slot_or_uniform_load_moves_nothing() {
    for_seeds("one_hot_slot_or_uniform_load_moves_nothing", 0..1, |seed| {
        let mut it = Scenario::new(seed, false);
        let (terms, slot) = (it.terms(), it.slots[0]);
        let mut shown = Vec::new();
        it.load(&[slot], 30, |world| {
            let other = world.instance(1);
            shown = activity::collect(&other.status(), &other.shared).hot_slots;
        });
        assert_eq!((shown.len(), shown[0].slot, &*shown[0].node), (1, slot.number(), "node-0"));
        let rate = (COMMANDS_PER_SECOND * KEYS_PER_COMMAND) as u64;
        assert!(shown[0].accesses_per_second.abs_diff(rate) < rate / 10, "{shown:?}");
        let spread = Slot::all().step_by(usize::from(Slot::COUNT) / 256);
        it.load(&spread.collect::<Vec<_>>(), 30, |_| ());
        assert_eq!(it.terms(), terms);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn hot_slots_move_again_when_the_load_shifts_and_return_when_it_ends() {
    for_seeds("hot_slots_move_again_when_the_load_shifts_and_return_when_it_ends", 0..1, |seed| {
        let mut it = Scenario::new(seed, true);
        it.load_all(45);
        let pair = it.led_by(1);
        it.load(&pair, 30, assert_ready_and_not_rebalancing);
        assert_ne!(it.world.server_of(pair[0]), it.world.server_of(pair[1]));
        for _ in 0..3200 {
            it.world.run(SECOND / 10);
            assert_ready_and_not_rebalancing(&mut it.world);
        }
        assert_eq!(it.counts(), [6, 0, 0]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_hot_slot_moves_during_a_pause_or_stays_with_a_crashed_node() {
    for_seeds("no_hot_slot_moves_during_a_pause_or_stays_with_a_crashed_node", 0..1, |seed| {
        let mut it = Scenario::new(seed, false);
        it.world.pause_rebalancing(1, true);
        it.load_all(25);
        assert_eq!(it.counts(), [6, 0, 0]);
        it.world.pause_rebalancing(1, false);
        it.load_all(20);
        let [first, second, third] = it.counts();
        assert!(third > 0);
        it.world.finish_script(it.client);
        it.world.kill(2);
        it.world.run(20 * SECOND);
        assert_eq!(it.counts(), [first + third, second, 0]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_hot_slot_moves_or_returns_while_an_import_follows() {
    for_seeds("no_hot_slot_moves_or_returns_while_an_import_follows", 0..1, |seed| {
        let mut it = Scenario::new(seed, false);
        it.world.read_changes_for_import(0);
        it.load_all(30);
        assert_eq!(it.counts(), [6, 0, 0]);
        it.load_all(60);
        assert_eq!(it.counts(), [2, 2, 2]);
        for _ in 0..16 {
            it.world.read_changes_for_import(0);
            it.world.run(20 * SECOND);
        }
        assert_eq!(it.counts(), [2, 2, 2]);
        it.world.run(20 * SECOND);
        assert_eq!(it.counts(), [6, 0, 0]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_unhealthy_node_gets_no_hot_slot_although_it_is_idle() {
    for_seeds("an_unhealthy_node_gets_no_hot_slot_although_it_is_idle", 0..1, |seed| {
        let mut it = Scenario::new(seed, true);
        it.world.drive(2).stalled_until = it.world.time.now + 100 * SECOND;
        it.load_all(45);
        assert_eq!(it.counts(), [3, 3, 0]);
    });
}
