//! The cut of a backup, at every step of a transaction and with faults.

use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::key_slot::slot_of;
use piccolo_wal::cluster_backup::message::Operation::{self, Cut, Hold, Read, Release};
use piccolo_wal::cluster_backup::message::{HOLD_LEASE, Report, Request};

use super::cluster::{A, B, C, Cluster, requests};
use super::messaging::{call_at, read, submit};
use super::transactions::{BOTH_COMMITS, begin_increments, cluster};
use crate::shard::protocol::encode_command;

/// Has the leader of `k` or of `b` execute a request, with as few rounds as possible.
pub(super) fn request(cluster: &mut Cluster, key: &str, operation: Operation) -> Report {
    let client = cluster.client(if key == "k" { A } else { C });
    let request = Request { operation, id: 7, number: 1, payload: &[] }.encode();
    let slot = slot_of(key.as_bytes()).number().to_string();
    cluster.receive(client, &encode_command(&[b"PICCOLO.BACKUP", slot.as_bytes(), &request]));
    let report = (0..10).find_map(|_| {
        cluster.run_round();
        Report::decode(value::bulk(&cluster.take_output(client))?)
    });
    report.unwrap()
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_cut_at_any_step_of_a_transaction_has_all_of_it_or_nothing() {
    for switches in BOTH_COMMITS {
        let mut outcomes = Vec::new();
        for rounds in 0..16 {
            let cluster = &mut cluster();
            cluster.set_switches(switches);
            assert_eq!(["k", "b"].map(|key| request(cluster, key, Read).pending), [0, 0]);
            let client = begin_increments(cluster, B, "b", rounds);
            assert!(
                (0..20)
                    .any(|_| ["k", "b"].map(|key| request(cluster, key, Hold).pending) == [0; 2])
            );
            let has_write = ["k", "b"].map(|key| {
                let report = request(cluster, key, Cut);
                cluster.run();
                !report.bytes.is_empty()
            });
            assert_eq!(has_write[0], has_write[1], "after {rounds} rounds");
            assert_eq!(["k", "b"].map(|key| request(cluster, key, Release).slots.len()), [1, 2]);
            cluster.run();
            assert_eq!(read(cluster, client), "*2 :1 :1");
            outcomes.push(has_write[0]);
        }
        assert!(outcomes.contains(&true) && outcomes.contains(&false));
    }
}

#[test]
fn a_hold_waits_for_a_transaction_that_is_partly_applied() {
    for switches in BOTH_COMMITS {
        let is_reported = (0..16).any(|rounds| {
            let cluster = &mut cluster();
            cluster.set_switches(switches);
            request(cluster, "b", Read);
            begin_increments(cluster, B, "b", rounds);
            cluster.pause(requests(B, A));
            request(cluster, "b", Hold).pending == 1
        });
        assert!(is_reported);
    }
}

#[test]
fn a_hold_expires_which_fails_the_cut_and_so_does_the_capture() {
    for switches in BOTH_COMMITS {
        let cluster = &mut cluster();
        cluster.set_switches(switches);
        for operation in [Read, Hold, Cut] {
            request(cluster, "b", operation);
        }
        let client = begin_increments(cluster, B, "b", 30);
        assert_eq!(read(cluster, client), "");
        assert_eq!(call_at(cluster, C, "SET a 1"), "+OK");
        (0..41).for_each(|_| cluster.wait(HOLD_LEASE / 40));
        assert_eq!(read(cluster, client), "*2 :1 :1");
        let report = request(cluster, "b", Release);
        assert!(report.slots.is_empty());
        (0..62).for_each(|_| cluster.wait(Duration::from_millis(500)));
        assert_ne!(request(cluster, "b", Read).stream, report.stream);
    }
}

#[test]
fn a_cut_is_confirmed_only_when_committed_and_only_in_its_term() {
    let cluster = &mut cluster();
    cluster.pause(requests(A, B));
    let client = cluster.client(A);
    submit(cluster, client, "SET k v");
    cluster.run();
    assert_eq!(
        [Read, Hold, Cut, Release].map(|it| request(cluster, "k", it).pending),
        [0, 0, 0, 1]
    );
    cluster.finish(client);
    let report = request(cluster, "k", Release);
    assert_eq!((report.pending, report.slots.len()), (0, 1));
    cluster.transfer(A, B);
    cluster.transfer(B, A);
    assert!(request(cluster, "k", Release).slots.is_empty());
}
