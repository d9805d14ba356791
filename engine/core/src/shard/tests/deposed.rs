//! Writes that are in flight when their leader is deposed.

use piccolo_ring::group::ANY_RING;
use piccolo_schema::slot_message::{Body, SlotMessage};

use super::cluster::{A, B, Cluster, KEY, requests, slot};

#[test]
fn a_deposed_leader_does_not_acknowledge_an_uncommitted_write() {
    let mut cluster = Cluster::new();
    let client = cluster.client(A);
    cluster.pause(requests(A, B));
    cluster.send(client, &["SET", KEY, "v"]);
    cluster.act(A, |group, grants, out| {
        let (era, term) = (group.era(), group.term().next());
        let message = SlotMessage { slot: slot(), era, term, body: Body::NOT_HELD };
        group.receive(B, message, ANY_RING, grants, out);
    });
    let reply = String::from_utf8(cluster.finish(client)).unwrap();
    assert!(reply.starts_with("-UNKNOWN "), "{reply}");
}
