//! Collections under `--max-memory`.

use piccolo_engine::store::collection::Kind;
use piccolo_sim::model::Model;

use super::models::{compare, say};
use crate::evict::{CACHE, HELD_MAX, LIMIT, held};
use crate::harness::{Cluster, HANG_LIMIT, Reply, until};

const ELEMENT_BYTES: usize = 200;

#[test]
#[ignore = "needs an optimized build"]
fn one_that_fills_a_node_is_refused_more_stays_whole_and_gives_all_back() {
    let cluster = Cluster::start("collections-full", 1, &CACHE[..2]);
    let mut client = cluster.nodes[0].connect();
    for (kind, take) in Kind::PLAIN.into_iter().zip(["HDEL", "LPOP", "SPOP", "ZPOPMIN"]) {
        let mut model = Model::new(kind, "full", ELEMENT_BYTES, 0);
        let commands = model.clone().fill(2 * LIMIT as usize / ELEMENT_BYTES);
        let replies = commands.iter().map(|command| say(&mut client, command));
        let mut refusals = replies.enumerate().filter(|(_, reply)| reply.error().is_some());
        let (taken, refusal) = refusals.next().expect("twice the limit is not taken");
        assert!(refusal.text().starts_with("OOM"), "{refusal:?}");
        let share = (taken * Model::LOT * ELEMENT_BYTES) as f64 / LIMIT as f64;
        assert!((0.2..HELD_MAX).contains(&share), "{kind:?}: {share} of the limit");
        model.fill(taken * Model::LOT);
        compare(&mut client, std::slice::from_ref(&model));
        assert_eq!(client.call(&[take, &model.key, "1"]).error(), None);
        assert_eq!(say(&mut client, &model.delete()), Reply::Integer(1));
        until(HANG_LIMIT, "all is given back", || {
            let (reply, held) = (client.call(&["SET", &model.key, "1", "XX"]), held(&cluster)[0]);
            (reply == Reply::Null && held < 1000)
                .then_some(())
                .ok_or(format!("{reply:?}, {held} bytes"))
        });
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn a_cache_evicts_them_whole_and_so_do_its_copies() {
    let mut cluster = Cluster::start("collections-evict", 3, &CACHE);
    let (mut client, mut models) = (cluster.nodes[0].connect(), Vec::new());
    // More than twice the limit.
    for number in 0..1500 {
        let mut model = Model::new(Kind::PLAIN[number % 4], &number.to_string(), ELEMENT_BYTES, 0);
        let command = model.fill([10, 50, 300][number % 3]).remove(0);
        assert_eq!(say(&mut client, &command).error(), None, "{}", model.key);
        models.push(model);
    }
    until(HANG_LIMIT, "all are near their limit", || {
        let held = held(&cluster);
        let is_near = held.iter().all(|bytes| (LIMIT / 10 * 7..=LIMIT).contains(bytes));
        is_near.then_some(()).ok_or(format!("{held:?}"))
    });
    for node in &cluster.nodes {
        assert_eq!(say(&mut node.connect(), "CONFIG SET maxmemory-policy noeviction"), Reply::ok());
    }
    models.retain(|model| client.call(&["EXISTS", &model.key]) == Reply::Integer(1));
    assert!((200..1000).contains(&models.len()), "{} are left", models.len());
    cluster.nodes[1].stop();
    compare(&mut client, &models);
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(models.len() as i64));
}
