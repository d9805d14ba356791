//! Runs every tested Redis client while one node joins and another leaves. The clients are
//! unmodified, set up as their own documentation suggests, and use the port that fits their mode.

mod cluster_identity;
mod program;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::harness::process::{piccolo, run_ok, show};
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Reply, cpu, until};
use program::{Count, Mode, Outcome, Program};

/// Operations that every program must complete in each phase, so that it is active in all of them.
const OPS_PER_PHASE: u64 = 150;
/// Keys that no client touches, so that a scan has something to iterate over.
const IDLE_KEYS: usize = 5_000;

#[test]
#[ignore = "needs redis-cli, redis-benchmark, python with redis-py, node and piccolo-rust-clients"]
fn no_client_notices_that_a_node_joins_and_another_leaves() {
    let _cpu = cpu::reserve();
    let mut cluster =
        Cluster::start_paced("clients-under-change", 3, &["--leader-placement=spread"]);
    let (a, b, c) = (0, 1, 2);
    fill(&mut cluster.nodes[a].connect());
    let addresses = |mode| match mode {
        Mode::Single => [cluster.nodes[a].client, cluster.nodes[b].client],
        Mode::Cluster => [cluster.nodes[a].cluster_client, cluster.nodes[b].cluster_client],
    };
    let addresses = [addresses(Mode::Single), addresses(Mode::Cluster)];
    let mut programs = start_all(addresses, &cluster.folder);
    wait_for_phase("before", &mut programs);

    // The pause makes every client work while the join is half done, however slow the client is.
    let d = cluster.start_joining(&[]);
    until(HANG_TIMEOUT, "node d leads a slot", || {
        match cluster.nodes[d].admin.metric("piccolo_slots_led")? {
            0 => Err("it leads none".to_owned()),
            _ => Ok(()),
        }
    });
    run_moves_command(&cluster, "pause");
    wait_for_phase("joining", &mut programs);
    run_moves_command(&cluster, "resume");
    cluster.settle();
    wait_for_phase("joined", &mut programs);

    cluster.nodes[c].stop();
    cluster.settle();
    wait_for_phase("left", &mut programs);

    let outcomes: Vec<(String, Outcome)> =
        programs.into_iter().map(|program| (program.name(), program.finish())).collect();
    report(&outcomes);
    assert!(outcomes.iter().all(|(_, outcome)| outcome.errors.is_empty()), "{outcomes:#?}");
    remove_benchmark_keys(&mut cluster.nodes[b].connect());
    assert_key_counts(addresses, &cluster, &outcomes);
}

/// Starts every client in both modes, connected to nodes that stay in the cluster.
fn start_all(addresses: [[SocketAddr; 2]; 2], folder: &Path) -> Vec<Program> {
    let mut programs = Vec::new();
    for (mode, nodes) in [Mode::Single, Mode::Cluster].into_iter().zip(addresses) {
        for client in program::CLIENTS {
            programs.push(Program::start(client, mode, nodes, folder));
        }
    }
    programs
}

fn ops(programs: &[Program]) -> Vec<u64> {
    programs.iter().map(Program::ops).collect()
}

/// Waits until every program has completed [`OPS_PER_PHASE`] more operations.
#[track_caller]
fn wait_for_phase(name: &str, programs: &mut [Program]) {
    let before = ops(programs);
    until(HANG_TIMEOUT, name, || {
        for (program, before) in programs.iter_mut().zip(&before) {
            program.assert_running();
            let done = program.ops() - before;
            if done < OPS_PER_PHASE {
                return Err(format!("{} did {done} operations", program.name()));
            }
        }
        Ok(())
    });
}

#[track_caller]
fn run_moves_command(cluster: &Cluster, verb: &str) {
    let admin = cluster.nodes[0].admin.0.to_string();
    run_ok(Command::new(piccolo()).args(["moves", verb, "--admin", &admin]));
}

fn report(outcomes: &[(String, Outcome)]) {
    for (name, outcome) in outcomes {
        let (ops, errors, cut) = (outcome.ops, outcome.errors.len(), outcome.aborted_runs);
        show(&format!("{name}: {ops} operations, {errors} errors, {cut} runs cut\n"));
    }
}

/// Asserts that DBSIZE and a full scan find exactly the existing keys, through every client and
/// port, and that each client's counter has the expected value.
#[track_caller]
fn assert_key_counts(
    addresses: [[SocketAddr; 2]; 2],
    cluster: &Cluster,
    outcomes: &[(String, Outcome)],
) {
    let with_counter = outcomes.iter().filter(|(_, outcome)| outcome.counter > 0).count();
    let keys = IDLE_KEYS + with_counter * program::KEYS_PER_CLIENT;
    let wanted = Count { dbsize: keys as i64, scanned: keys, keys };
    for (mode, nodes) in [Mode::Single, Mode::Cluster].into_iter().zip(addresses) {
        for client in program::CLIENTS.into_iter().filter(|client| program::can_count_keys(client))
        {
            let found = program::count(client, mode, nodes);
            assert_eq!(found, wanted, "{client} {mode:?}");
        }
    }
    for (name, outcome) in outcomes.iter().filter(|(_, outcome)| outcome.counter > 0) {
        let counter = format!("{name}:counter");
        let wanted = Reply::bulk(outcome.counter.to_string().as_bytes());
        assert_eq!(cluster.nodes[0].connect().call(&["GET", &counter]), wanted, "{counter}");
    }
}

#[track_caller]
fn fill(client: &mut Client) {
    for first in (0..IDLE_KEYS).step_by(100) {
        let pairs = (first..first + 100).flat_map(|at| [format!("idle:{at}"), at.to_string()]);
        let words: Vec<String> = ["MSET".to_owned()].into_iter().chain(pairs).collect();
        assert_eq!(client.call(&words), Reply::ok());
    }
}

/// The number of keys that redis-benchmark creates is random.
#[track_caller]
fn remove_benchmark_keys(client: &mut Client) {
    for pattern in ["key:*", "counter:*"] {
        let Reply::Array(keys) = client.call(&["KEYS", pattern]) else { panic!("KEYS") };
        assert!(!keys.is_empty(), "redis-benchmark left no {pattern}");
        for some in keys.chunks(500) {
            let mut words = vec!["DEL".to_owned()];
            words.extend(some.iter().map(Reply::text));
            assert_eq!(client.call(&words), Reply::Integer(some.len() as i64));
        }
    }
}
