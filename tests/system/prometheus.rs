//! A real Prometheus discovers and scrapes a cluster, using the configuration that we ship.

mod dashboards;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::cluster::{PASSWORD, SETTLE_TIMEOUT};
use crate::harness::network::Network;
use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::{Admin, Cluster, HANG_TIMEOUT, Node, Process, ports, until};

/// The admin addresses in the configuration that we ship.
const SHIPPED_ADMIN_ADDRESSES: [&str; 3] = ["127.0.0.1:7381", "127.0.0.1:7391", "127.0.0.1:7401"];
const SHIPPED_GATEWAY_ADDRESS: &str = "127.0.0.1:8080";

#[test]
#[ignore = "needs prometheus"]
fn prometheus_finds_every_node_by_itself_and_what_it_scrapes_is_clean() {
    let mut cluster = Cluster::start("prometheus", 3, &[]);
    let mut client = cluster.nodes[0].connect();
    client.call(&["SET", "k", "v"]);
    client.call(&["GET", "k"]);

    let prometheus =
        Prometheus::start(cluster.nodes.iter().map(|node| node.admin.0), &cluster.folder, None);
    let (query, field) = ("up{job=\"piccolo\"}", "instance");
    assert_eq!(prometheus.until_up(query, field, 3), names("a b c"));
    let calls = "piccolo_commands_total{command=\"set\",result=\"ok\",node=\"a\"}";
    assert_eq!(prometheus.until_up(calls, "node", 1), names("a"));

    let joined = cluster.add(&[]);
    assert_eq!(prometheus.until_up(query, field, 4), names("a b c d"));
    let targets = prometheus.json("/api/v1/targets?state=active");
    let addresses = strings(&targets["data"]["activeTargets"], "scrapeUrl", |target| {
        target["labels"]["job"] == "piccolo" && target["health"] == "up"
    });
    let metrics = |node: &Node| format!("http://{}/metrics", node.admin.0);
    assert_eq!(addresses, cluster.nodes.iter().map(metrics).collect());

    cluster.nodes[joined].stop();
    assert_eq!(prometheus.until_up(query, field, 3), names("a b c"));

    let (status, text) = cluster.nodes[0].admin.get("/metrics").unwrap();
    assert_eq!(status, 200, "{text}");
    assert_eq!(promtool_check_metrics(&text, &cluster.folder), "");
}

#[test]
#[ignore = "needs root and prometheus"]
fn prometheus_and_status_on_another_host_see_all_nodes() {
    let (network, folder) = (Network::new(3), folder("elsewhere"));
    let token = folder.join("admin.token").display().to_string();
    fs::write(&token, "a-token-of-the-cases\n").unwrap();
    let seed = format!("--join={}", network.address(0, 7380));
    let token_flag = format!("--admin-token={token}");
    let own = [
        ("a", ["--create", &token_flag]),
        ("b", [&seed, &token_flag]),
        ("c", [&seed, "--admin-open-probes"]),
    ];
    let mut nodes = Vec::new();
    for (at, (name, flags)) in own.into_iter().enumerate() {
        let [client, cluster, peer] = [7379, 7382, 7380].map(|port| network.address(at, port));
        let node = Node::at(name, [client, cluster, peer, ([0; 4], 7381).into()], &folder);
        nodes.push(
            node.flags(flags)
                .flags(["--requirepass", PASSWORD])
                .command_prefix(&network.exec_prefix(at)),
        );
    }
    nodes.iter_mut().for_each(Node::start);

    let admins = [0, 1, 2].map(|at| network.address(at, 7381));
    let prometheus = Prometheus::start(admins.into_iter(), &folder, Some(&token));
    assert_eq!(prometheus.until_up("piccolo_ready", "node", 3), names("a b c"));
    let statuses = |path| admins.map(|admin| Admin(admin).get(path).unwrap().0);
    assert_eq!([statuses("/livez"), statuses("/v1/cluster")], [[401, 401, 200], [401, 401, 403]]);

    let mut status = Command::new(piccolo());
    status.args([
        "status",
        "--check",
        &token_flag,
        &format!("--admin={},{}", admins[0], admins[1]),
    ]);
    let mut wait_for_status = |code, text: &str| {
        until(SETTLE_TIMEOUT, text, || match run(&mut status) {
            (exit_status, output) if exit_status.code() == Some(code) && output.contains(text) => {
                Ok(())
            }
            (_, output) => Err(output),
        });
    };
    wait_for_status(0, "members  3 alive");
    nodes[0].kill();
    wait_for_status(3, "DEGRADED: a ");
    nodes[2].kill();
    wait_for_status(4, "DOWN: ");
}

#[test]
#[ignore = "needs promtool"]
fn the_file_for_prometheus_is_valid() {
    run_ok(Command::new("promtool").args(["check", "config"]).arg(shipped()));
}

#[test]
#[ignore = "needs promtool"]
fn the_alerts_and_recording_rules_pass_their_tests() {
    let tests = ["alerts_test.yml", "backup_alert_test.yml", "recording_test.yml"]
        .map(|name| shipped().with_file_name(name));
    run_ok(Command::new("promtool").args(["test", "rules"]).args(tests));
}

#[test]
fn every_alert_has_a_severity_and_links_to_its_remedy() {
    let rules = include_str!("../../deploy/prometheus/alerts.yml");
    let guide = include_str!("../../docs/operations/alerts.md");
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        assert!(rule.contains("severity: "), "{name} has no severity");
        assert!(guide.contains(&format!("\n## {name}\n")), "alerts.md lacks {name}");
        assert!(rule.contains(&format!("alerts.md#{}\n", name.to_lowercase())), "{name}");
    }
}

fn names(text: &str) -> BTreeSet<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// The configuration that we ship.
fn shipped() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    root.join("deploy/prometheus/prometheus.yml")
}

/// The output of `promtool check metrics`, warnings included.
#[track_caller]
fn promtool_check_metrics(metrics: &str, folder: &Path) -> String {
    let path = folder.join("metrics.txt");
    fs::write(&path, metrics).expect("write the metrics");
    let input = Stdio::from(fs::File::open(&path).expect("open the metrics"));
    let out = Command::new("promtool").args(["check", "metrics"]).stdin(input).output();
    let out = out.expect("run promtool");
    let output = [out.stdout, out.stderr].concat();
    let output = String::from_utf8_lossy(&output).into_owned();
    assert!(out.status.success(), "{}: {output}", out.status);
    output
}

/// The values of `field` in the list items that pass the filter.
#[track_caller]
fn strings(list: &Value, field: &str, selected: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let list = list.as_array().unwrap_or_else(|| panic!("no list: {list}"));
    let selected = list.iter().filter(|value| selected(value));
    selected.map(|value| value[field].as_str().expect("a string").to_owned()).collect()
}

/// A running Prometheus. Its API is plain HTTP, so the client for admin ports works for it too.
#[derive(Debug)]
pub(crate) struct Prometheus {
    api: Admin,
    _process: Process,
}

impl Prometheus {
    /// Starts Prometheus with the shipped configuration, with addresses and intervals replaced. If
    /// `token` names a token file, the commented-out authorization lines are enabled.
    #[track_caller]
    fn start(admins: impl Iterator<Item = SocketAddr>, folder: &Path, token: Option<&str>) -> Self {
        let api = Admin(SocketAddr::from(([127, 0, 0, 1], ports::free())));
        Self::start_with(Command::new("prometheus"), api, admins, folder, token)
    }

    /// As [`Self::start`], with a command that may run it in another network namespace.
    #[track_caller]
    pub(crate) fn start_with(
        command: Command,
        api: Admin,
        admins: impl Iterator<Item = impl ToString>,
        folder: &Path,
        token: Option<&str>,
    ) -> Self {
        Self::launch(command, api, &Self::config(admins, None, token), folder)
    }

    #[track_caller]
    fn config(
        admins: impl Iterator<Item = impl ToString>,
        gateway: Option<SocketAddr>,
        token: Option<&str>,
    ) -> String {
        let mut config = fs::read_to_string(shipped()).expect("read the shipped file");
        if let Some(token) = token {
            config = config.replace("# authorization:", "authorization:");
            config = config.replace("/etc/piccolo/monitoring.token", token);
        }
        for (shipped, admin) in SHIPPED_ADMIN_ADDRESSES.iter().zip(admins) {
            assert!(config.contains(shipped), "the shipped file does not name {shipped}");
            config = config.replace(shipped, &admin.to_string());
        }
        let gateway = gateway.map(|address| format!("\"{address}\"")).unwrap_or_default();
        config.replace(&format!("\"{SHIPPED_GATEWAY_ADDRESS}\""), &gateway)
    }

    #[track_caller]
    fn launch(mut command: Command, api: Admin, config: &str, folder: &Path) -> Self {
        let path = folder.join("prometheus.yml");
        fs::write(&path, config.replace("15s", "1s")).expect("write the configuration");
        command.arg(format!("--config.file={}", path.display()));
        command.arg(format!("--storage.tsdb.path={}", folder.join("tsdb").display()));
        command.arg(format!("--web.listen-address={}", api.0));
        let process = Process::start("prometheus", command, folder);
        until(HANG_TIMEOUT, "Prometheus is ready", || match api.get("/-/ready") {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        Self { api, _process: process }
    }

    /// Waits until a query has exactly `count` series above 0. Returns their values of `label`.
    #[track_caller]
    pub(crate) fn until_up(&self, query: &str, label: &str, count: usize) -> BTreeSet<String> {
        until(HANG_TIMEOUT, &format!("{query} has {count} series"), || {
            let answer = self.query(&format!("{query} > 0"));
            let result = answer["data"]["result"].as_array().ok_or_else(|| answer.to_string())?;
            let found: BTreeSet<String> = result
                .iter()
                .filter_map(|series| Some(series["metric"][label].as_str()?.to_owned()))
                .collect();
            if result.len() == count { Ok(found) } else { Err(answer.to_string()) }
        })
    }

    #[track_caller]
    fn query(&self, query: &str) -> Value {
        let mut path = "/api/v1/query?query=".to_owned();
        for byte in query.bytes() {
            write!(path, "%{byte:02X}").unwrap();
        }
        self.json(&path)
    }

    #[track_caller]
    fn json(&self, path: &str) -> Value {
        let (status, body) = self.api.get(path).unwrap();
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}"))
    }
}
