//! A script may return the text of any error that a node writes.

use std::time::Duration;

use piccolo_command::run::OUT_OF_MEMORY;
use piccolo_gossip::State::Alive;
use piccolo_schema::ids::NodeId;

use super::cluster::{A, B, C, Cluster, requests, slot};
use super::messaging::call_at;
use crate::shard::mesh::error::ClusterError;
use crate::stats::calls::CallResult;

fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    for node in [A, B, C] {
        cluster.set_states(node, [Alive; 3]);
    }
    cluster
}

/// The number of EVAL commands that `node` has counted as unserved.
fn unserved(cluster: &mut Cluster, node: NodeId) -> u64 {
    cluster.wait(Duration::from_secs(1));
    let (eval, context) =
        (piccolo_command::find(b"eval").unwrap(), &cluster.shard(node).env.context);
    context.own_shared_counters().calls.get(eval.number, CallResult::Unserved)
}

#[test]
fn the_error_of_a_script_arrives_unchanged_and_is_no_failure_of_the_cluster() {
    use ClusterError as E;
    let errors = [
        [E::OutcomeUnknown, E::WriteTimeout, E::ReadLost, E::ReplyDropped, E::Busy],
        [
            E::Locked(slot()),
            E::NotServed(slot()),
            E::NodeStopped,
            E::QuorumLost,
            E::MemberLacksFeature,
        ],
    ];
    let others = ["ERR malformed request", "MISCONF no space", "TRYAGAIN later", OUT_OF_MEMORY];
    let texts: Vec<_> =
        errors.concat().iter().map(E::to_string).chain(others.map(str::to_owned)).collect();
    let (mut cluster, mut write_count) = (cluster(), 0);
    for (action, writes) in
        [("", 0), ("redis.call('incr', KEYS[1])", 1), ("redis.call('incr', tostring(KEYS[1]))", 1)]
    {
        let script = format!("{action} return redis.error_reply(ARGV[1])");
        let keys: &[&str] = if writes == 0 { &["0"] } else { &["1", "k"] };
        for (node, text) in
            [A, C].into_iter().flat_map(|it| texts.iter().map(move |text| (it, text)))
        {
            let client = cluster.client(node);
            cluster.send(client, &[&["EVAL", &script], keys, &[text]].concat());
            let reply = String::from_utf8(cluster.finish(client)).unwrap();
            assert_eq!(reply, format!("-{text}\r\n"), "{script}");
            write_count += writes;
        }
    }
    assert_eq!(call_at(&mut cluster, A, "INCRBY k 0"), format!(":{write_count}"));
    assert_eq!([A, C].map(|node| unserved(&mut cluster, node)), [0, 0]);
}

#[test]
fn a_script_without_an_answer_counts_as_unserved() {
    for key in ["KEYS[1]", "tostring(KEYS[1])"] {
        let mut cluster = cluster();
        let client = cluster.client(C);
        cluster.pause(requests(C, A));
        cluster.send(client, &["EVAL", &format!("return redis.call('incr', {key})"), "1", "k"]);
        cluster.run();
        cluster.wait(Duration::from_secs(6));
        assert_eq!(unserved(&mut cluster, C), 1, "{key}");
    }
}
