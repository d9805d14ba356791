//! The queries of the Grafana dashboards, and the recording rules, on a loaded cluster.

use std::fs;
use std::ops::RangeInclusive;
use std::process::Command;

use serde_json::Value;

use super::{Prometheus, shipped};
use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::process::folder;
use crate::harness::{Admin, Cluster, HANG_TIMEOUT, Node, ports, rest, until};

const CLUSTER_DASHBOARD: &str = include_str!("../../../deploy/grafana/dashboards/cluster.json");
const RULES: &str = include_str!("../../../deploy/prometheus/recording.yml");

#[test]
#[ignore = "needs prometheus"]
fn every_dashboard_query_and_recording_rule_has_an_answer() {
    let cluster = Cluster::start_with("dashboards", 3, &["--max-memory=256m"], |node| {
        node.set_flag("--data-dir", folder("dashboards-data").to_str().unwrap());
    });
    let (gateway, _process) = rest::start(&cluster, &[]);
    fs::write(cluster.folder.join("recording.yml"), RULES.replace("15s", "1s")).unwrap();
    let config = Prometheus::config(cluster.live().map(|node| node.admin.0), Some(gateway), None);
    let api = Admin(([127, 0, 0, 1], ports::free()).into());
    let prometheus = Prometheus::launch(Command::new("prometheus"), api, &config, &cluster.folder);
    let ask = |query: &str| {
        until(HANG_TIMEOUT, query, || {
            first_labels(&prometheus.query(query))
                .inspect_err(|_| send_load(&cluster, Admin(gateway)))
        })
    };
    let files = fs::read_dir(shipped().with_file_name("../grafana/dashboards")).unwrap();
    let mut query_count = 0;
    for file in files {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        assert!(!recorded_names().any(|name| text.contains(name)), "the rules are optional");
        query_count += check_dashboard(&serde_json::from_str(&text).unwrap(), ask);
    }
    for name in recorded_names() {
        assert!(ask(name)["job"].is_string(), "{name} mixes clusters");
        assert!(include_str!("../../../docs/operations/monitoring.md").contains(name), "{name}");
    }
    assert!(query_count >= 90 && recorded_names().count() >= 12, "{query_count} queries");
}

#[test]
#[ignore = "needs prometheus"]
fn the_first_row_tells_a_join_a_crash_and_an_outage_apart() {
    let mut cluster = Cluster::start("first-row", 3, &[]);
    let prometheus =
        Prometheus::start(cluster.nodes.iter().map(|node| node.admin.0), &cluster.folder, None);
    let dashboard: Value = serde_json::from_str(CLUSTER_DASHBOARD).unwrap();
    let shows = |expected: &[(&str, RangeInclusive<u32>)]| {
        for (title, range) in expected {
            let panel = items(&dashboard["panels"]).find(|it| it["title"] == *title).expect(title);
            assert_eq!(panel["gridPos"]["y"], 0);
            let query = expand(&panel["targets"][0]["expr"], &[("$job".into(), "piccolo".into())]);
            until(SETTLE_TIMEOUT, title, || {
                let answer = prometheus.query(&query);
                let value = answer["data"]["result"][0]["value"][1].as_str();
                let value = value.and_then(|text| text.parse().ok());
                value.filter(|it| range.contains(it)).ok_or_else(|| answer.to_string())
            });
        }
    };
    let (none, some) = (|| 0..=0, || 1..=u32::MAX);
    let healthy = [("Health", none()), ("Unavailable slots", none()), ("Dead nodes", none())];
    shows(&healthy);
    shows(&[("Nodes up", 3..=3), ("Rebalancing", none()), ("Recent failovers", none())]);
    shows(&[("Slots short of replicas", none()), ("Replication lag", none())]);

    cluster.nodes[2].kill();
    shows(&[("Dead nodes", 1..=1), ("Health", 1..=1), ("Unavailable slots", none())]);
    shows(&[("Slots short of replicas", 16384..=16384), ("Recent failovers", some())]);
    cluster.nodes[2].start();
    shows(&healthy);
    shows(&[("Slots short of replicas", none()), ("Rebalancing", none())]);

    cluster.add(&[]);
    shows(&[("Nodes up", 4..=4), ("Rebalancing", none())]);
    shows(&healthy);

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    shows(&[("Health", 2..=2), ("Unavailable slots", 16384..=16384), ("Nodes up", 1..=1)]);
    cluster.nodes[0].kill();
    shows(&[("Health", 3..=3), ("Unavailable slots", 16384..=16384), ("Nodes up", none())]);
}

fn recorded_names() -> impl Iterator<Item = &'static str> {
    RULES.lines().filter_map(|line| line.trim().strip_prefix("- record: "))
}

/// Selects the first value of each variable, and runs the panels' queries. Returns their number.
fn check_dashboard(dashboard: &Value, ask: impl Fn(&str) -> Value) -> usize {
    let mut variables = vec![("$__rate_interval".to_owned(), "5m".to_owned())];
    for variable in items(&dashboard["templating"]["list"]).filter(|it| it["type"] == "query") {
        let query = expand(&variable["query"], &variables);
        let arguments = query.strip_prefix("label_values(").unwrap().trim_end_matches(')');
        let (selector, label) = arguments.rsplit_once(", ").unwrap();
        let value = ask(selector)[label].as_str().expect(label).to_owned();
        variables.push((format!("${}", variable["name"].as_str().unwrap()), value));
    }
    let mut query_count = 0;
    // A collapsed row contains its panels.
    for panel in items(&dashboard["panels"]).flat_map(|it| items(&it["panels"]).chain([it])) {
        for target in items(&panel["targets"]) {
            assert_eq!(panel["datasource"]["uid"], "${datasource}", "{panel}");
            let labels = ask(&expand(&target["expr"], &variables));
            let legend = target["legendFormat"].as_str().unwrap_or_default();
            for (label, _) in legend.split("{{").filter_map(|part| part.split_once("}}")) {
                assert!(labels[label].is_string(), "no label {label} in {target}");
            }
            query_count += 1;
        }
    }
    query_count
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn expand(query: &Value, variables: &[(String, String)]) -> String {
    let query = query.as_str().unwrap().to_owned();
    variables.iter().fold(query, |query, (name, value)| query.replace(name, value))
}

/// The labels of an answer's first series, if it has one and all values are finite.
fn first_labels(answer: &Value) -> Result<Value, String> {
    let series = || items(&answer["data"]["result"]);
    let is_finite = |it: &Value| it["value"][1].as_str().unwrap().parse().is_ok_and(f64::is_finite);
    let first = series().next().filter(|_| series().all(is_finite));
    first.map(|it| it["metric"].clone()).ok_or_else(|| answer.to_string())
}

/// Sends writes, hits, misses and errors to every node, and requests to the gateway.
fn send_load(cluster: &Cluster, gateway: Admin) {
    let commands = ["INCR", "GET", "LPOP", "DEL", "GET"];
    let keys = ('a'..='z').map(String::from);
    let load: Vec<_> = keys.flat_map(|key| commands.map(|it| [it.into(), key.clone()])).collect();
    for node in cluster.live() {
        node.connect().call_all(&load);
    }
    for (method, body) in [("PUT", "value"), ("GET", "")] {
        gateway.request(method, "/v1/kv/rest", body).unwrap();
    }
}
