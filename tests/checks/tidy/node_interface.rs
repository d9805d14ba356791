//! Keeps the interface between a node, its shards and their drivers explicit.

use std::fs;

use crate::sources::{has_word, non_test_lines, product_files, report, root, tracked_files};

const CORE: &str = "engine/core/src/";
const NODE_IMPL_FILES_MAX: usize = 12;

/// The code of the core that decides on elections, votes and admission.
const DECIDING: &[&str] = &[
    "node/",
    "lease_grants",
    "shard/maintenance",
    "shard/replicas",
    "shard/context/derived_limit",
];
/// These fill the gossiped report, publish the WAL's metrics, or measure fragmentation.
const MEASURING: &[&str] =
    &["node/tick.rs", "shard/replicas/wal.rs", "shard/maintenance/defrag.rs"];

const DRIVERS: &[&str] = &[
    "engine/src/io",
    "tests/sim/cluster.rs",
    "tests/sim/drive.rs",
    "tests/sim/turns.rs",
    "tests/sim/world.rs",
];
/// What `Node::tick` and `Node::next_output` do for a driver.
const STEPS: &str = "node.observe set_report \
    take_due_observation node.advance advance_replay node.roster_written";

#[test]
fn no_election_vote_or_admission_reads_statistics() {
    let mut files = product_files();
    files.retain(|file| {
        let path = file.path.strip_prefix(CORE).unwrap_or_default();
        !file.is_test() && is_under(path, DECIDING) && !is_under(path, MEASURING)
    });
    report(&files, |path, text| {
        let is_maintenance = path.ends_with("/shard/maintenance.rs");
        let names = ["SharedCounters", "own_shared_counters", "context.shared"];
        // The counters of comparisons are the only ones that this code increments, and
        // `published` is only written.
        let reads = non_test_lines(text).filter(|(_, line)| {
            (names.iter().any(|name| has_word(line, name))
                || line.contains("Context {") && has_word(line, "shared"))
                && !(is_maintenance
                    && line.trim() == "let published = context.own_shared_counters();")
                && (!line.contains("().comparisons") || line.contains(".get("))
        });
        let advice = "uses statistics: use Conditions, ShardReport or SharedState";
        reads.map(|(number, _)| (number, advice.to_owned())).collect()
    });
}

#[test]
fn the_reactor_and_the_simulator_drive_a_node_alike() {
    let mut files = tracked_files();
    files.retain(|file| is_under(&file.path, DRIVERS));
    report(&files, |_, text| {
        let calls = non_test_lines(text).filter_map(|(number, line)| {
            let step = STEPS.split(' ').find(|step| has_word(line, step))?;
            Some((number, format!("calls {step}: use Node::tick or next_output")))
        });
        calls.collect()
    });
}

#[test]
fn few_files_can_change_the_whole_node() {
    let has_impl = |path: &String| {
        let text = fs::read_to_string(root().join(path)).unwrap();
        non_test_lines(&text).any(|(_, line)| line.starts_with("impl") && has_word(line, "Node"))
    };
    let paths = product_files().into_iter().filter(|file| !file.is_test()).map(|file| file.path);
    let paths: Vec<_> = paths.filter(|path| path.starts_with(CORE) && has_impl(path)).collect();
    assert!(
        paths.len() <= NODE_IMPL_FILES_MAX,
        "give new state its own type, which reads NodeState: `impl Node` is in {paths:#?}"
    );
}

fn is_under(path: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| path.starts_with(prefix))
}
