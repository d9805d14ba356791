//! The safety rules of a cache that matter only in races which random seeds rarely hit.

use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::Step;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::shard_message::cache::{ActiveList, LostSlots};
use piccolo_schema::time::{Moment, Now};

use super::cluster::{A, B, C, Cluster, replies, requests, slot};
use crate::cache::SharedCache;
use crate::lease_grants::{LEASE, LEASE_GRANT};
use crate::shard::testing::{SecondShard, connect, pair};
use crate::shard::{Shard, features};

const RETRY: Duration = Duration::from_millis(100);

/// Makes the shard part of a cache, without the tasks that would change the list.
fn enable_cache(shard: &mut Shard) -> Arc<SharedCache> {
    let context = &mut shard.env.context;
    let shared =
        context.users.shared.cache.get_or_init(|| SharedCache::new(context.me, 2).into()).clone();
    context.enter_cluster(context.cluster);
    shared
}

fn set_list(shard: &mut Shard, number: u64, nodes: &[NodeId], former_leases_end: Moment) {
    let list = ActiveList { number, nodes: nodes.iter().map(|node| (*node, 1)).collect() };
    let shared = &shard.env.context.cache.as_ref().unwrap().shared;
    shared.with_replica(|it| (it.list, it.former_leases_end) = (list.into(), former_leases_end));
    shard.slots.refresh_cache(&mut shard.env);
}

/// All nodes are on list 1, and the slot is migrating from `A` to `B`.
fn cache() -> Cluster {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        cluster.set_states(node, [State::Alive; 3]);
        enable_cache(cluster.shard(node));
        set_list(cluster.shard(node), 1, &[A, B, C], Moment(0));
    }
    cluster
}

fn reports_lost(shard: &mut Shard, list_number: u64) -> bool {
    let query = LostSlots { list_number, slots: vec![slot()] };
    !shard.slots.answer_lost_slots(&mut shard.env, NodeId(9), query).slots.is_empty()
}

#[test]
fn a_shard_reads_the_slot_of_an_idle_sibling_only_under_the_lease() {
    let [mut first, mut second] = pair(Now::default());
    enable_cache(&mut second);
    enable_cache(&mut first).with_replica(|it| it.create_list(Moment(0)));
    first.set_now(Now::default());
    second.set_now(Now::default());
    let key = ["a", "b", "c", "d"]
        .into_iter()
        .find(|it| first.slots.shard_of(slot_of(it.as_bytes())) == 1);
    for (moment, reply) in [(Moment(1), "$-1\r\n"), (Moment(1) + LEASE, "")] {
        first.set_now(Now { moment, ..Now::default() });
        let client = connect(&mut first);
        first.received(client, format!("*2\r\n$3\r\nGET\r\n$1\r\n{}\r\n", key.unwrap()).as_bytes());
        first.turn_with_siblings(&mut SecondShard::new(&mut second));
        assert_eq!(first.output(client), reply.as_bytes());
    }
}

#[test]
fn a_slot_is_lost_only_under_the_same_list_and_after_the_former_leases() {
    let mut cluster = cache();
    set_list(cluster.shard(C), 2, &[B, C], Moment(0) + LEASE_GRANT);
    assert!(!reports_lost(cluster.shard(C), 2));
    cluster.advance_clock(LEASE_GRANT);
    assert_eq!([1, 2, 3].map(|it| reports_lost(cluster.shard(C), it)), [false, true, false]);
}

#[test]
fn an_excluded_node_discards_its_slots() {
    let mut cluster = cache();
    set_list(cluster.shard(A), 2, &[B, C], Moment(0));
    assert!(cluster.shard(A).slots.group(slot()).is_none());
}

#[test]
fn a_leader_continues_without_an_excluded_voter() {
    let mut cluster = cache();
    set_list(cluster.shard(A), 2, &[A, C], Moment(0));
    assert_eq!(cluster.group(A).config().voters, [A]);
    assert!(cluster.group(A).serves());
}

#[test]
fn the_follower_of_an_excluded_node_discards_its_replica() {
    let mut cluster = cache();
    set_list(cluster.shard(B), 2, &[B, C], Moment(0));
    assert!(cluster.shard(B).slots.group(slot()).is_none());
}

#[test]
fn a_snapshot_passes_only_between_active_nodes() {
    for (nodes, arrives) in [([A, C], true), ([B, C], false), ([A, B], false)] {
        let mut cluster = cache();
        set_list(cluster.shard(C), 2, &nodes, Moment(0));
        cluster.add_learner(C, 2);
        assert_eq!(cluster.shard(C).slots.group(slot()).is_some(), arrives, "{nodes:?}");
    }
}

#[test]
fn a_node_still_reports_a_slot_that_it_has_just_handed_over() {
    let mut cluster = cache();
    cluster.transfer(A, B);
    cluster.step(B, Step::Remove(A));
    cluster.advance_clock(LEASE);
    assert!(!reports_lost(cluster.shard(A), 1));
    cluster.advance_clock(RETRY);
    assert!(reports_lost(cluster.shard(A), 1));
}

#[test]
fn a_node_that_is_asked_for_a_slot_ends_its_own_search() {
    let mut cluster = cache();
    cluster.shard(C).slots.lost_slot_search.queried.insert(slot());
    assert!(reports_lost(cluster.shard(C), 1));
    assert!(cluster.shard(C).slots.lost_slot_search.queried.is_empty());
}

#[test]
fn a_slot_is_recreated_only_if_all_nodes_answer_in_time_that_they_lack_it() {
    // Without a ring, every third slot is assigned to `C`.
    let [held, lost] = [2, 5].map(|at| Slot::all().nth(at).unwrap());
    for (delay, is_in_time) in [(RETRY, true), (LEASE_GRANT, false)] {
        let mut cluster = cache();
        cluster.pause(requests(A, C));
        cluster.pause(replies(A, C));
        cluster.create_slot(A, held);
        let Shard { env, clients, .. } = cluster.shard(C);
        features::cache::start(&env.context, &mut clients.connections.task_queue);
        cluster.run();
        cluster.wait(RETRY);
        cluster.advance_clock(delay);
        cluster.resume(replies(A, C));
        assert_eq!(
            [held, lost].map(|it| cluster.shard(C).slots.group(it).is_some()),
            [false, is_in_time]
        );
    }
}
