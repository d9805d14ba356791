//! Loads real records through every protocol: client port, cluster port, native protocol and REST,
//! which takes only the first records. The records are read back the same way, and by `redis-cli`
//! at another node.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use piccolo_client::{Call, Client, Options, Outcome, SetHow};

use crate::harness::process::run_ok;
use crate::harness::tools::{python, script};
use crate::harness::{Cluster, Reply, rest};
use crate::real_input::{ALL_RECORDS, dump, load, read_back};
use crate::traffic::Records;

/// Requests per batch of the native client.
const BATCH: usize = 500;
/// Records that go through REST. Each takes two sequential requests.
const REST_RECORDS: usize = 10_000;

#[test]
#[ignore = "needs apt-cache, redis-cli, curl and python with redis-py"]
fn records_round_trip_through_every_protocol() {
    let cluster = Cluster::start("protocols", 3, &[]);
    let records = dump(&cluster.folder, ALL_RECORDS);
    let [a, b, c] = [0, 1, 2].map(|at| &cluster.nodes[at]);

    load(a, &cluster.folder, records.len());
    read_back(b, &cluster.folder, "client-door");
    flush_all(&cluster);

    let output = by_cluster_client("load", &cluster.folder, b.cluster_client, Stdio::piped());
    assert_eq!(output.trim(), records.len().to_string());
    read_back(c, &cluster.folder, "cluster-door");
    let back = cluster.folder.join("back-cluster.txt");
    let out = Stdio::from(File::create(&back).unwrap());
    by_cluster_client("read", &cluster.folder, a.cluster_client, out);
    assert_same_file(&cluster.folder.join("canon.txt"), &back);
    flush_all(&cluster);

    by_native_client(&cluster, &records);
    read_back(a, &cluster.folder, "native-door");
    flush_all(&cluster);

    let folder = cluster.folder.join("rest");
    fs::create_dir(&folder).unwrap();
    let count = dump(&folder, REST_RECORDS).len();
    by_rest(&cluster, &folder, count);
    read_back(b, &folder, "rest");
}

/// Deletes every key, and asserts that another node sees none.
#[track_caller]
fn flush_all(cluster: &Cluster) {
    assert_eq!(cluster.nodes[0].connect().call(&["FLUSHALL"]), Reply::ok());
    assert_eq!(cluster.nodes[1].connect().call(&["DBSIZE"]), Reply::Integer(0));
}

#[track_caller]
fn assert_same_file(wanted: &Path, found: &Path) {
    run_ok(Command::new("cmp").arg(wanted).arg(found));
    fs::remove_file(found).expect("remove what was equal");
}

/// Runs `cluster_records.py`, which uses redis-py's Redis Cluster client.
#[track_caller]
fn by_cluster_client(what: &str, folder: &Path, address: SocketAddr, out: Stdio) -> String {
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    let mut command = Command::new(python());
    command.arg(script("cluster_records.py")).arg(what).arg(folder).args([host, port]);
    let child = command.stdout(out).spawn().expect("run Python");
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{command:?} ended with {}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn by_native_client(cluster: &Cluster, records: &Records) {
    let seeds: Vec<String> = cluster.nodes.iter().map(|node| node.client.to_string()).collect();
    let mut client = Client::connect(&seeds, Options::default()).unwrap();
    for batch in records.all().chunks(BATCH) {
        let calls: Vec<Call<'_>> =
            batch.iter().map(|(name, record)| Call::set(name, record, SetHow::default())).collect();
        for outcome in client.batch(&calls) {
            assert!(matches!(outcome, Ok(Outcome::Written { created: true, .. })), "{outcome:?}");
        }
    }
    let back = cluster.folder.join("back-native.txt");
    let mut file = BufWriter::new(File::create(&back).unwrap());
    for batch in records.all().chunks(BATCH) {
        let calls: Vec<Call<'_>> = batch.iter().map(|(name, _)| Call::get(name)).collect();
        for outcome in client.batch(&calls) {
            let Ok(Outcome::Entry(entry)) = outcome else { panic!("{outcome:?}") };
            file.write_all(&entry.value).unwrap();
            file.write_all(b"\n").unwrap();
        }
    }
    drop(file);
    assert_same_file(&cluster.folder.join("canon.txt"), &back);
}

/// Writes and reads the records with `curl --config` through cerializer.
#[track_caller]
fn by_rest(cluster: &Cluster, folder: &Path, count: usize) {
    let (address, _cerializer) = rest::start(cluster, &[]);
    let host_and_port = address.to_string();
    let mut write = Command::new(python());
    let output = run_ok(write.arg(script("rest_records.py")).arg(folder).arg(host_and_port));
    assert_eq!(output.trim(), count.to_string());
    let curl = |config: &str| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--show-error", "--config"]).arg(folder.join(config));
        command
    };
    let statuses = run_ok(&mut curl("put.curl"));
    let new = statuses.lines().filter(|status| *status == "201").count();
    assert_eq!((new, statuses.lines().count()), (count, count));
    let back = folder.join("back-rest.txt");
    let status = curl("get.curl").stdout(File::create(&back).unwrap()).status().unwrap();
    assert!(status.success(), "curl ended with {status}");
    assert_same_file(&folder.join("canon.txt"), &back);
}
