//! What a cluster of release 0.3.0 stored. The fixture never changes.
//!
//! It has the directories of three nodes that were killed, with their users files, and the file
//! that `piccolo backup --from` wrote before. Node n2 was killed first, and lacks the key `late`.

use crate::backup::restore;
use crate::collections::models::call_line;
use crate::harness::process::{run_ok, unpack_fixture};
use crate::harness::{Node, Reply};
use crate::outage::{started_with, wait_until_served};

const FIXTURE: &str = "release-0.3.0";
const EXPIRY_MILLIS: i64 = 9_999_999_999_999;

#[test]
#[ignore = "needs tar"]
fn the_directories_of_a_cluster_open_with_their_users() {
    let cluster = started_with(&["n0", "n1", "n2"], &[], unpack_fixture(FIXTURE));
    for node in &cluster.nodes {
        assert_has_all_data(node);
        let mut client = node.connect();
        assert!(call_line(&mut client, "AUTH deleted secret").text().contains("WRONGPASS"));
        assert_eq!(call_line(&mut client, "AUTH shop secret"), Reply::ok());
        assert_eq!(call_line(&mut client, "SET shop:1 v"), Reply::ok());
        assert!(call_line(&mut client, "GET string").text().contains("NOPERM"));
    }
    assert_eq!(call_line(&mut cluster.nodes[0].connect(), "ACL DELUSER shop"), Reply::Integer(1));
}

#[test]
#[ignore = "needs tar"]
fn the_backup_is_restored() {
    let node = Node::start_single("released-backup", &[]);
    run_ok(&mut restore(&unpack_fixture(FIXTURE).join("backup"), node.client));
    assert_has_all_data(&node);
}

#[track_caller]
fn assert_has_all_data(node: &Node) {
    let mut client = wait_until_served(node);
    assert_eq!(call_line(&mut client, "GET late"), Reply::bulk(b"v"));
    for database in ["0", "16"] {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        for (line, expected) in [
            ("GET string", Reply::bulk(b"v")),
            ("PEXPIRETIME string", Reply::Integer(EXPIRY_MILLIS)),
            ("HGET hash b", Reply::bulk(b"2")),
            ("HPEXPIRETIME hash FIELDS 1 a", Reply::Array(vec![Reply::Integer(EXPIRY_MILLIS)])),
            ("LINDEX list 1", Reply::bulk(b"b")),
            ("SISMEMBER set a", Reply::Integer(1)),
            ("ZSCORE zset a", Reply::bulk(b"1.5")),
            ("XLEN stream", Reply::Integer(1)),
            ("PFCOUNT visitors", Reply::Integer(3)),
            ("GET renamed", Reply::bulk(b"v")),
            ("EXISTS original", Reply::Integer(0)),
            ("FCALL f 0", Reply::Integer(7)),
        ] {
            assert_eq!(call_line(&mut client, line), expected, "{line} in database {database}");
        }
    }
}
