//! An autoscaler replaces machines under `loadgen verify`, and nobody runs `piccolo remove`.
//!
//! `PICCOLO_REPLACEMENTS` counts the replacements, and `PICCOLO_AUTOSCALER_SEED` chooses them.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{self, Command};
use std::{env, fs};

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::harness::process::{folder, piccolo, run_ok, show};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, cpu, ports};
use crate::leave_by_name::{assert_leave, forget_left};
use crate::loadgen::{finish_without_loss, verify, wait_for_writes};

const NODES: usize = 3;
const WRITES_PER_STEP: u64 = 200;

/// A machine's client, cluster client, peer and admin address.
type Addresses = [SocketAddr; 4];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Disks,
    Memory,
    Cache,
}

/// How a machine ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    Crash,
    Terminate,
    Leave,
    /// It crashes, and returns once it is retired.
    ReturnWithDisk,
    ReturnWithoutDisk,
}

const ENDINGS: [Ending; 5] = [
    Ending::Crash,
    Ending::Terminate,
    Ending::Leave,
    Ending::ReturnWithDisk,
    Ending::ReturnWithoutDisk,
];

struct Autoscaler {
    kind: Kind,
    /// Only the running nodes.
    cluster: Cluster,
    /// The addresses of the first machines, which are all that `loadgen` knows.
    known: Vec<Addresses>,
    rng: Xoshiro256PlusPlus,
}

#[test]
#[ignore = "needs an optimized build, and minutes"]
fn a_store_with_disks_loses_no_write() {
    run(Kind::Disks, "a_store_with_disks");
}

#[test]
#[ignore = "needs an optimized build, and minutes"]
fn a_store_without_disks_loses_no_write() {
    run(Kind::Memory, "a_store_without_disks");
}

#[test]
#[ignore = "needs an optimized build, and minutes"]
fn a_cache_has_no_stale_read() {
    run(Kind::Cache, "a_cache");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_node_that_takes_last_replicas_with_it_exits_with_1_unless_no_member_stays() {
    let mut cluster = Cluster::start("last-replicas", 2, &["--replicas", "1", "--drain", "0"]);
    let mut stop = |index: usize| {
        let mut process = cluster.nodes[index].process.take().unwrap();
        process.signal("TERM");
        let code = process.wait(HANG_TIMEOUT).code();
        (code, process.printed().contains("stopped with the last replica"))
    };
    assert_eq!([stop(0), stop(1)], [(Some(1), true), (Some(0), false)]);
}

fn run(kind: Kind, test: &str) {
    let _cpu = cpu::reserve();
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let count = number("PICCOLO_REPLACEMENTS").unwrap_or(ENDINGS.len() as u64);
    let seed = number("PICCOLO_AUTOSCALER_SEED").unwrap_or_else(|| process::id().into());
    show(&format!(
        "replay: PICCOLO_AUTOSCALER_SEED={seed} PICCOLO_REPLACEMENTS={count} cargo test --test \
         system -- --ignored --nocapture autoscaler::{test}\n"
    ));
    let mut scaler = Autoscaler::start(kind, seed);
    // A later SET hides a lost one, but a lost INCR stays visible.
    let models = if kind == Kind::Cache { "cache" } else { "register,counter" };
    let mut verify =
        verify(&scaler.cluster, "autoscaler", &["--model", models, "-c", "6", "-P", "1"]);
    let mut endings = Vec::new();
    for number in 0..count {
        if endings.is_empty() {
            endings = ENDINGS.to_vec();
            endings.shuffle(&mut scaler.rng);
        }
        wait_for_writes(&scaler.cluster, WRITES_PER_STEP);
        scaler.replace(endings.pop().unwrap(), &format!("m{number}"));
    }
    for at in 0..NODES {
        scaler.cluster.nodes[at].stop();
        scaler.cluster.rejoin(at);
        scaler.cluster.nodes[at].wait_ready();
        wait_until_ok(&scaler.cluster);
    }
    wait_for_writes(&scaler.cluster, WRITES_PER_STEP);
    let found = finish_without_loss(&mut verify);
    let paths = fs::read_dir(&scaler.cluster.folder).unwrap().map(|entry| entry.unwrap().path());
    for log in paths.filter(|path| path.is_file()) {
        assert!(!fs::read_to_string(&log).unwrap().contains("DATA LOST"), "{}", log.display());
    }
    show(&format!("{kind:?}: {count} replacements, {} writes\n", found["acknowledged"]));
}

/// Waits until the cluster has settled, and `piccolo status` says `OK` at every node.
#[track_caller]
pub(crate) fn wait_until_ok(cluster: &Cluster) {
    cluster.settle();
    for node in cluster.live() {
        let admin = format!("--admin={}", node.admin.0);
        run_ok(Command::new(piccolo()).args(["status", "--check", "--wait=300", &admin]));
    }
}

impl Autoscaler {
    fn start(kind: Kind, seed: u64) -> Self {
        let cluster = Cluster { nodes: Vec::new(), folder: folder("autoscaler") };
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut scaler = Self { kind, cluster, known: Vec::new(), rng };
        for name in ["a", "b", "c"] {
            scaler.launch(name);
        }
        scaler.known = scaler.cluster.nodes.iter().map(addresses_of).collect();
        wait_until_ok(&scaler.cluster);
        scaler
    }

    /// Replaces a random machine by one that is called `name`.
    fn replace(&mut self, ending: Ending, name: &str) {
        let at = self.rng.random_range(0..NODES);
        let victim = self.cluster.nodes[at].name.clone();
        show(&format!("{name} replaces {victim}: {ending:?}\n"));
        match ending {
            Ending::Leave => self.leave(&victim),
            Ending::Terminate => self.cluster.nodes.remove(at).stop(),
            _ => self.cluster.nodes.remove(at).kill(),
        }
        self.launch(name);
        // A dead member that is not retired keeps the status from `OK`.
        wait_until_ok(&self.cluster);
        if ending == Ending::ReturnWithoutDisk && self.kind != Kind::Memory {
            fs::remove_dir_all(self.cluster.folder.join(&victim)).unwrap();
        }
        if matches!(ending, Ending::ReturnWithDisk | Ending::ReturnWithoutDisk) {
            self.launch(&victim);
            wait_until_ok(&self.cluster);
            let surplus = self.cluster.nodes[self.rng.random_range(0..NODES)].name.clone();
            self.leave(&surplus);
            wait_until_ok(&self.cluster);
        }
    }

    /// Decommissions a node through a random one, which may be the same.
    fn leave(&mut self, name: &str) {
        let asked = &self.cluster.nodes[self.rng.random_range(0..self.cluster.nodes.len())];
        assert_leave(asked.admin.0, &[name, "--wait=600"], 0, &format!("{name} has left\n"));
        forget_left(&mut self.cluster, name);
    }

    /// Starts a machine, and waits until its node is ready. It mostly reuses a known address.
    fn launch(&mut self, name: &str) {
        let is_free = |it: &&Addresses| self.cluster.live().all(|node| addresses_of(node) != **it);
        let free: Vec<_> = self.known.iter().filter(is_free).collect();
        let addresses = match free.first() {
            Some(reused) if free.len() > 1 || self.rng.random_bool(0.7) => **reused,
            _ => [(); 4].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()))),
        };
        let mut node = Node::at(name, addresses, &self.cluster.folder);
        node.add_flags(["--down-grace=3", "--shards=1"]);
        let (directory, seeds) = (self.cluster.folder.join(name), self.cluster.seeds());
        let directory = directory.to_str().unwrap();
        node.add_flags(match self.kind {
            Kind::Disks => vec!["--data-dir", directory],
            Kind::Memory => vec![],
            Kind::Cache => vec!["--cache", "--max-memory=64m", "--members-dir", directory],
        });
        node.add_flags(if seeds.is_empty() { vec!["--create"] } else { vec!["--join", &seeds] });
        node.start();
        node.wait_ready();
        self.cluster.nodes.push(node);
    }
}

fn addresses_of(node: &Node) -> Addresses {
    [node.client, node.cluster_client, node.peer, node.admin.0]
}
