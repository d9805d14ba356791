//! Collections under `--max-memory`.

use piccolo_sim::model::Model;
use piccolo_store::collection::Kind;

use super::models::{assert_matches_models, call_line};
use crate::evict::{CACHE_FLAGS, MEMORY_LIMIT, USED_RATIO_MAX, used_bytes};
use crate::harness::{Cluster, HANG_TIMEOUT, Reply, until};

const ELEMENT_BYTES: usize = 200;

#[test]
#[ignore = "needs an optimized build"]
fn a_collection_that_fills_a_node_stays_intact_and_is_freed_on_delete() {
    let cluster = Cluster::start("collections-full", 1, &CACHE_FLAGS[..2]);
    let mut client = cluster.nodes[0].connect();
    for (kind, remove_command) in Kind::PLAIN.into_iter().zip(["HDEL", "LPOP", "SPOP", "ZPOPMIN"]) {
        let mut model = Model::new(kind, "full", ELEMENT_BYTES, 0);
        let commands = model.clone().fill(2 * MEMORY_LIMIT as usize / ELEMENT_BYTES);
        let replies = commands.iter().map(|command| call_line(&mut client, command));
        let mut refusals = replies.enumerate().filter(|(_, reply)| reply.error().is_some());
        let (accepted, refusal) = refusals.next().expect("twice the limit is not taken");
        assert!(refusal.text().starts_with("OOM"), "{refusal:?}");
        let share = (accepted * Model::FILL_BATCH * ELEMENT_BYTES) as f64 / MEMORY_LIMIT as f64;
        assert!((0.2..USED_RATIO_MAX).contains(&share), "{kind:?}: {share} of the limit");
        model.fill(accepted * Model::FILL_BATCH);
        assert_matches_models(&mut client, std::slice::from_ref(&model));
        assert_eq!(client.call(&[remove_command, &model.key, "1"]).error(), None);
        assert_eq!(call_line(&mut client, &model.delete()), Reply::Integer(1));
        until(HANG_TIMEOUT, "all is given back", || {
            let (reply, held) =
                (client.call(&["SET", &model.key, "1", "XX"]), used_bytes(&cluster)[0]);
            (reply == Reply::Null && held < 1000)
                .then_some(())
                .ok_or(format!("{reply:?}, {held} bytes"))
        });
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn eviction_removes_whole_collections_on_every_replica() {
    let mut cluster = Cluster::start("collections-evict", 3, &CACHE_FLAGS);
    let (mut client, mut models) = (cluster.nodes[0].connect(), Vec::new());
    // More than twice the limit.
    for number in 0..1500 {
        let mut model = Model::new(Kind::PLAIN[number % 4], &number.to_string(), ELEMENT_BYTES, 0);
        let command = model.fill([10, 50, 300][number % 3]).remove(0);
        assert_eq!(call_line(&mut client, &command).error(), None, "{}", model.key);
        models.push(model);
    }
    until(HANG_TIMEOUT, "all are near their limit", || {
        let held = used_bytes(&cluster);
        let is_near =
            held.iter().all(|bytes| (MEMORY_LIMIT / 10 * 7..=MEMORY_LIMIT).contains(bytes));
        is_near.then_some(()).ok_or(format!("{held:?}"))
    });
    for node in &cluster.nodes {
        assert_eq!(
            call_line(&mut node.connect(), "CONFIG SET maxmemory-policy noeviction"),
            Reply::ok()
        );
    }
    models.retain(|model| client.call(&["EXISTS", &model.key]) == Reply::Integer(1));
    assert!((200..1000).contains(&models.len()), "{} are left", models.len());
    cluster.nodes[1].stop();
    assert_matches_models(&mut client, &models);
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(models.len() as i64));
}
