//! The native client on real nodes: real data is written through one node and read through another.

use std::process::Command;

use piccolo_client::kv::{Condition, Reason};
use piccolo_client::watch::{CollectionType, Kind, Notice, Stored};
use piccolo_client::{Call, Client, Error, Options, Outcome, SetHow};

use crate::harness::process::{run_ok, tour};
use crate::harness::{Cluster, HANG_TIMEOUT, Reply};

/// The number of package records to load.
const RECORDS: usize = 10_000;

#[test]
#[ignore = "needs an optimized build"]
fn a_watch_reports_each_change_under_its_prefix_once_despite_replicas() {
    let cluster = Cluster::start("native-watch", 2, &[]);
    let mut client = connect(&cluster.nodes[0].client.to_string());
    let mut watch = client.watch(b"{a}in");
    let mut next = || watch.wait_for(HANG_TIMEOUT).expect("a watch").expect("a notice");
    assert_eq!(next(), Notice::Ready);
    for value in [b"1", b"2", b"3"] {
        client.set(b"{a}out", value).expect("written");
        let version = client.set(b"{a}inside", value).expect("written");
        let Notice::Change(change) = next() else { panic!("no change") };
        assert_eq!((&change.key[..], change.version), (&b"{a}inside"[..], version));
        assert_eq!(change.stored.and_then(|stored| stored.value), Some(value.to_vec()));
    }
}

#[test]
fn a_collection_is_watched_and_deleted_but_not_read_as_a_string() {
    let cluster = Cluster::start("native-collection", 1, &[]);
    let mut client = connect(&cluster.nodes[0].client.to_string());
    let mut watch = client.watch(b"");
    let mut next = || watch.wait_for(HANG_TIMEOUT).expect("a watch").expect("a notice");
    assert_eq!(next(), Notice::Ready);
    assert_eq!(cluster.nodes[0].connect().call(&["HSET", "k", "f", "v"]), Reply::Integer(1));
    let Notice::Change(change) = next() else { panic!("no change") };
    assert_eq!(change.stored, Some(Stored::of_collection(Kind::Hash, None)));
    let error = client.get(b"k").expect_err("no string");
    assert!(matches!(error, Error::Refused { reason: Reason::WrongType, .. }), "{error}");
    assert!(error.to_string().contains("HGETALL"), "{error}");
    assert!(client.delete(b"k").expect("deleted"));
    assert!(matches!(next(), Notice::Change(change) if change.stored.is_none()));
    assert_eq!(cluster.nodes[0].connect().call(&["JSON.SET", "k", "$", "1"]), Reply::ok());
    let Notice::Change(change) = next() else { panic!("no change") };
    assert_eq!(change.collection_type, Some(CollectionType::Json));
    assert_eq!(change.stored.map(|it| it.collection), Some(None));
}

#[test]
#[ignore = "needs apt-cache"]
fn records_written_through_one_node_are_read_through_another() {
    let cluster = Cluster::start("native", 3, &[]);
    let records = records();
    let long: Vec<u8> = records.iter().flat_map(|(_, text)| text.bytes()).collect();
    let [first, second, third] = [0, 1, 2].map(|at| cluster.nodes[at].client.to_string());

    let mut writer = connect(&first);
    let led: Vec<usize> = (0..3).map(|node| slots_of(&writer, node)).collect();
    assert_eq!(led.iter().sum::<usize>(), 16_384, "{led:?}");
    let how = SetHow { condition: Condition::Absent, meta: b"text/plain", ..SetHow::default() };
    let calls: Vec<_> =
        records.iter().map(|(key, text)| Call::set(key.as_bytes(), text.as_bytes(), how)).collect();
    for result in writer.batch(&calls) {
        assert!(matches!(result, Ok(Outcome::Written { created: true, .. })), "{result:?}");
    }
    let version = writer.set(b"long", &long).expect("written");

    let mut reader = connect(&second);
    let gets: Vec<_> = records.iter().map(|(key, _)| Call::get(key.as_bytes())).collect();
    for (result, (key, text)) in reader.batch(&gets).into_iter().zip(&records) {
        let Ok(Outcome::Entry(entry)) = result else { panic!("{key}: {result:?}") };
        assert!(entry.value == text.as_bytes() && entry.meta == b"text/plain", "{key} differs");
    }
    let entry = reader.get(b"long").expect("read").expect("there");
    assert!(entry.value == long && entry.version == version, "{} bytes", entry.value.len());
    let (mut cursor, mut found) = (0, Vec::new());
    loop {
        let page = reader.scan(cursor, 1000, b"package:").expect("a page");
        found.extend(page.keys);
        cursor = page.cursor;
        if cursor == 0 {
            break;
        }
    }
    found.sort();
    found.dedup();
    assert_eq!(found.len(), records.len());

    // RESP clients see the same entries, and CLIENT LIST shows the native connections.
    let mut redis = cluster.nodes[2].connect();
    assert_eq!(redis.call(&["DBSIZE"]), Reply::Integer(records.len() as i64 + 1));
    let Reply::Bulk(list) = cluster.nodes[0].connect().call(&["CLIENT", "LIST"]) else {
        panic!("a list")
    };
    assert!(String::from_utf8_lossy(&list).contains("proto=native"));
    let mut last = connect(&third);
    assert!(matches!(last.cas(b"long", version, b""), Ok(Outcome::Written { .. })));
    assert!(matches!(last.cas(b"long", version, b""), Ok(Outcome::Unmet(_))));
}

#[test]
fn the_tour_of_the_native_client_runs() {
    let cluster = Cluster::start("native-tour", 1, &[]);
    let output = run_ok(Command::new(tour()).arg(cluster.nodes[0].client.to_string()));
    for wanted in ["read \"hello\"", "replaced by version", "1000 of 1000 counted", "1002 keys"] {
        assert!(output.contains(wanted), "{wanted:?} is missing: {output}");
    }
}

#[track_caller]
fn connect(seed: &str) -> Client {
    Client::connect(&[seed], Options::default()).expect("a node that answers")
}

/// The number of slots that a node leads, according to the client's ring.
fn slots_of(client: &Client, node: usize) -> usize {
    let slots = piccolo_schema::ids::Slot::all();
    slots.filter(|slot| client.ring().owner_at(*slot) == Some(node)).count()
}

/// Records of this machine's package lists, each under its own key.
#[track_caller]
fn records() -> Vec<(String, String)> {
    let out = Command::new("apt-cache").arg("dumpavail").output().expect("run apt-cache");
    let text = String::from_utf8(out.stdout).expect("UTF-8");
    let all = text.split("\n\n").filter(|record| !record.trim().is_empty());
    let records: Vec<_> = all
        .take(RECORDS)
        .enumerate()
        .map(|(at, record)| (format!("package:{at}"), record.to_owned()))
        .collect();
    assert_eq!(records.len(), RECORDS, "run `apt-get update` first");
    records
}
