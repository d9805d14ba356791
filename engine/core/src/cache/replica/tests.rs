//! Replicas on a network that loses, delays and reorders messages.

use std::collections::BTreeSet;

use piccolo_schema::shard_message::cache::Ballot;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;

const STEP: Duration = Duration::from_millis(50);

struct Message {
    to: NodeId,
    report: CacheReport,
    is_answer: bool,
    request_sent_at: Moment,
    arrives_at: Moment,
}

struct World {
    rng: Xoshiro256PlusPlus,
    now: Moment,
    replicas: BTreeMap<NodeId, ListReplica>,
    ended: BTreeSet<NodeId>,
    /// The senders and receivers between which all messages are lost.
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// These want to be excluded although they poll, which makes lists change at the worst times.
    resigning: BTreeSet<NodeId>,
    messages: Vec<Message>,
    delay_steps_max: u32,
    chosen: BTreeMap<u64, Arc<ActiveList>>,
    /// The latest list under which slots could be recreated.
    in_force: Arc<ActiveList>,
}

impl World {
    fn new(seed: u64, node_count: usize) -> Self {
        let (replicas, ended, cuts, resigning, messages, chosen, in_force) = Default::default();
        let (rng, now, delay_steps_max) =
            (Xoshiro256PlusPlus::seed_from_u64(seed), Moment(1 << 30), 0);
        let mut world = Self {
            rng,
            now,
            replicas,
            ended,
            cuts,
            resigning,
            messages,
            delay_steps_max,
            chosen,
            in_force,
        };
        (0..node_count).for_each(|_| world.start_node());
        world.replicas.values_mut().next().unwrap().create_list(now);
        world.run(80).unwrap();
        world
    }

    fn ids(&self) -> Vec<NodeId> {
        self.replicas.keys().copied().collect()
    }

    fn start_node(&mut self) {
        let id = NodeId(self.rng.random());
        self.replicas.insert(id, ListReplica::new(id, 0));
    }

    fn restart(&mut self, node: NodeId) {
        self.replicas.remove(&node);
        self.ended.insert(node);
        self.start_node();
    }

    fn partition(&mut self, side: &[NodeId]) {
        let others = self.ids().into_iter().filter(|it| !side.contains(it));
        self.cuts =
            others.flat_map(|a| side.iter().flat_map(move |b| [(a, *b), (*b, a)])).collect();
    }

    fn inject_fault(&mut self) {
        let ids = self.ids();
        let [a, b] = [0; 2].map(|_| ids[self.rng.random_range(0..ids.len())]);
        match self.rng.random_range(0..12) {
            0 => self.restart(a),
            1 if ids.len() < 7 => self.start_node(),
            1..=3 => self.partition(&[a]),
            4 | 5 => self.partition(&[a, b]),
            6 if a != b => self.cuts.extend([(a, b)]),
            6 | 7 => self.resigning = &self.resigning ^ &[a].into(),
            8 => self.delay_steps_max = self.rng.random_range(0..8),
            _ => (self.cuts, self.resigning) = Default::default(),
        }
    }

    fn send(&mut self, to: NodeId, report: CacheReport, is_answer: bool, request_sent_at: Moment) {
        let arrives_at = self.now + STEP * self.rng.random_range(0..=self.delay_steps_max);
        if !self.cuts.contains(&(report.from, to)) {
            self.messages.push(Message { to, report, is_answer, request_sent_at, arrives_at });
        }
    }

    fn run(&mut self, steps: u32) -> Result<(), &'static str> {
        let members = BTreeSet::from_iter(self.ids());
        for (id, replica) in &mut self.replicas {
            let silent =
                members.iter().copied().filter(|it| self.cuts.contains(&(*it, *id))).collect();
            let (members, ended, resigns) =
                (members.clone(), self.ended.clone(), self.resigning.contains(id));
            replica.set_membership(Membership {
                members,
                silent,
                ended,
                resigns,
                ..Membership::default()
            });
        }
        (0..steps).try_for_each(|_| {
            self.step();
            self.check()
        })
    }

    fn step(&mut self) {
        let now = self.now + STEP;
        self.now = now;
        while let Some(at) = self.messages.iter().rposition(|it| it.arrives_at <= now) {
            let Message { to, report, is_answer, request_sent_at, .. } = self.messages.remove(at);
            let (from, Some(replica)) = (report.from, self.replicas.get_mut(&to)) else { continue };
            if is_answer {
                replica.on_answer(report, request_sent_at, now);
            } else if let Some(answer) = replica.on_request(report, now) {
                self.send(from, answer, true, request_sent_at);
            }
        }
        for id in self.ids() {
            for (to, request) in self.replicas.get_mut(&id).unwrap().advance(now, |_| true) {
                self.send(to, request, false, now);
            }
        }
    }

    fn check(&mut self) -> Result<(), &'static str> {
        for list in self.replicas.values().map(|it| &it.list) {
            if self.chosen.entry(list.number).or_insert_with(|| list.clone()) != list {
                return Err("two lists have one number");
            }
            let is_ready = |it: &ListReplica| it.list == *list && it.former_leases_end <= self.now;
            if list.number > self.in_force.number
                && list.nodes.keys().all(|node| self.replicas.get(node).is_some_and(is_ready))
            {
                self.in_force = list.clone();
            }
        }
        let is_excluded = |node: &NodeId| {
            let admitted_in = self.replicas[node].list.nodes[node];
            admitted_in <= self.in_force.number
                && self.in_force.nodes.get(node) != Some(&admitted_in)
        };
        if self.serving().iter().any(is_excluded) { Err("an excluded node serves") } else { Ok(()) }
    }

    fn serving(&self) -> Vec<NodeId> {
        self.ids().into_iter().filter(|id| self.replicas[id].serves_until() > self.now).collect()
    }
}

fn check_seeds(seeds: std::ops::Range<u64>) {
    let only = std::env::var("PICCOLO_SEED").ok().map(|it| it.parse::<u64>().unwrap());
    for seed in only.map_or(seeds, |it| it..it + 1) {
        let replay =
            format!("replay: PICCOLO_SEED={seed} cargo test --lib no_excluded_node_serves");
        let mut world = World::new(seed, 2 + seed as usize % 4);
        for _ in 0..40 {
            world.inject_fault();
            let steps = 1 << world.rng.random_range(0..7);
            assert_eq!(world.run(steps), Ok(()), "{replay}");
        }
        (world.cuts, world.resigning, world.delay_steps_max) = Default::default();
        assert_eq!(world.run(100), Ok(()), "{replay}");
        assert_eq!(world.serving(), world.ids(), "{replay}");
    }
}

#[test]
fn no_excluded_node_serves_and_all_serve_after_the_faults() {
    check_seeds(0..4);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_list_is_safe_with_many_seeds() {
    check_seeds(4..200);
}

#[test]
fn an_isolated_node_is_excluded_even_if_it_shares_its_lease() {
    for (node_count, steps) in [(3, 28), (20, 50)] {
        let mut world = World::new(1, node_count);
        let ids = world.ids();
        world.partition(&ids[..1]);
        for _ in 0..steps {
            world.run(1).unwrap();
            assert!(world.serving().ends_with(&ids[1..]), "the others keep their leases");
        }
        assert!(world.in_force.nodes.keys().eq(&ids[1..]), "{node_count} nodes");
    }
}

#[test]
fn both_halves_of_an_even_partition_keep_serving() {
    for half in [1, 2] {
        let mut world = World::new(1, 2 * half);
        world.partition(&world.ids()[..half]);
        world.run(100).unwrap();
        assert_eq!(world.serving(), world.ids());
    }
}

#[test]
fn a_survivor_discards_its_slots_only_if_most_nodes_have_restarted() {
    for (node_count, keeps_slots) in [(2, true), (3, false)] {
        let mut world = World::new(1, node_count);
        let (ids, before) = (world.ids(), world.in_force.clone());
        ids[1..].iter().for_each(|id| world.restart(*id));
        world.run(60).unwrap();
        assert_eq!(world.serving(), world.ids());
        assert_eq!(world.in_force.has_kept(ids[0], &before), keeps_slots);
    }
}

#[test]
fn a_node_serves_only_once_all_its_shards_have_applied_its_admission() {
    let mut replica = ListReplica::new(NodeId(1), 2);
    replica.create_list(Moment(1));
    replica.applied_numbers[0] = 1;
    assert_eq!(replica.serves_until(), Moment(0));
    replica.applied_numbers[1] = 1;
    assert_eq!(replica.serves_until(), Moment(1) + LEASE);
}

/// Has the second of three nodes accept a list without the third, and returns that list.
fn accept_exclusion(world: &mut World) -> Arc<ActiveList> {
    let (ids, mut next) = (world.ids(), ActiveList::clone(&world.in_force));
    next.number += 1;
    next.nodes.remove(&ids[2]);
    let (ballot, next) = (Ballot { round: 1, proposer: ids[0] }, Arc::new(next));
    let own = &mut world.replicas.get_mut(&ids[1]).unwrap().own;
    (own.promised, own.accepted) = (ballot, Some((ballot, next.clone())));
    next
}

#[test]
fn a_node_that_has_accepted_a_proposal_grants_no_lease() {
    let mut world = World::new(1, 3);
    accept_exclusion(&mut world);
    let (ids, now) = (world.ids(), world.now + LEASE);
    let answer = world.replicas[&ids[1]].report_for(ids[2]);
    let excluded = world.replicas.get_mut(&ids[2]).unwrap();
    // With a higher promise, it does not learn the list from this answer.
    excluded.own.promised = Ballot { round: 2, proposer: ids[0] };
    excluded.on_answer(answer, now, now);
    excluded.advance(now, |_| true);
    assert!(excluded.list.contains(ids[2]) && excluded.serves_until() <= now);
}

#[test]
fn a_proposer_repeats_the_proposal_that_a_voter_has_accepted() {
    let mut world = World::new(1, 3);
    let (ids, accepted) = (world.ids(), accept_exclusion(&mut world));
    world.restart(ids[0]);
    for (_, replica) in world.replicas.iter_mut().filter(|(id, _)| **id != ids[1]) {
        replica.own.promised = Ballot { round: 2, proposer: ids[2] };
    }
    world.run(60).unwrap();
    assert_eq!(world.chosen[&accepted.number], accepted);
}

#[test]
fn the_former_leases_include_that_of_a_node_which_polls_until_its_exclusion() {
    let mut world = World::new(1, 3);
    let (ids, next) = (world.ids(), accept_exclusion(&mut world));
    world.replicas.get_mut(&ids[0]).unwrap().adopt(next);
    assert!(world.replicas[&ids[0]].former_leases_end >= world.replicas[&ids[2]].serves_until());
}

#[test]
fn a_node_that_has_left_renews_no_lease() {
    let mut world = World::new(1, 2);
    let ids = world.ids();
    world.partition(&ids[..1]);
    world.ended.insert(ids[0]);
    world.run(60).unwrap();
    assert_eq!(world.serving(), ids[1..]);
}
