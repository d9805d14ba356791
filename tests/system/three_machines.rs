//! Starts and restarts nodes that have host names and `--expect`. Each machine is a network
//! namespace with its own `/etc/hosts`, and a folder that acts as its root directory.
//! `packaging/three_machines.py` runs the manual's page on `piccolo init`.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;

use crate::guide::path_with_programs;
use crate::harness::cluster::SETTLE_TIMEOUT;
use crate::harness::network::Network;
use crate::harness::process::{folder, run, run_ok};
use crate::harness::{Admin, Process, until};
use crate::prometheus::Prometheus;

const CONFIGURATION_SCRIPT: &str = r#"
umask 027
mkdir -p etc/piccolo
for file in password cluster.key admin.token; do openssl rand -hex 16 >etc/piccolo/$file; done
cat >etc/piccolo.toml <<END
join = ["db1:7380", "db2:7380", "db3:7380"]
expect = 3
data-dir = "var/lib/piccolo"
requirepass-file = "etc/piccolo/password"
cluster-key = "etc/piccolo/cluster.key"
admin-token = "etc/piccolo/admin.token"
admin-open-probes = true
END
"#;
const NODES: [&str; 4] = ["db1", "db2", "db3", "db4"];
/// The index of the operator's machine, which also runs Prometheus.
const OPERATOR: usize = NODES.len();
const READY: &str = "is ready for clients at";
const STATUS: &str = "piccolo status --check --admin db1:7381,db2:7381,db3:7381 \
                      --admin-token etc/piccolo/admin.token";
const SET: &str = "redis-cli -h db1 -p 7379 -a PASSWORD SET greeting 'good day'";
const GET: &str = "redis-cli -h db3 -p 7379 -a PASSWORD GET greeting";

#[test]
#[ignore = "needs root, redis-cli and prometheus"]
fn the_same_lines_start_restart_and_grow_a_cluster_that_is_watched_from_elsewhere() {
    let site = Site::new();
    for at in 0..=OPERATOR {
        let as_debian = |of| if of == at { [127, 0, 1, 1].into() } else { site.ipv4(of) };
        site.write_hosts(at, as_debian);
    }
    let mut nodes = Vec::from([0, 1, 2].map(|at| site.start(at)));
    let prometheus = site.prometheus();
    wait_until_all_print(&nodes, READY);
    site.run_until_prints(SET, "OK");

    nodes[0].signal("TERM");
    assert!(nodes[0].wait(SETTLE_TIMEOUT).success());
    nodes[0] = site.start(0);
    nodes.push(site.start(3));
    wait_until_all_print(&nodes, READY);
    site.run_until_prints(STATUS, "members  4 alive");
    assert!(prometheus.until_up("piccolo_ready", "node", 4).iter().eq(NODES));

    nodes.clear();
    nodes.extend([2, 3, 1].map(|at| site.start(at)));
    site.run_until_prints(GET, "good day");
    site.run_until_prints(&STATUS.replace("--check", ""), "db1 is dead");
    let members = site.run_until_prints(&STATUS.replace("status --check", "members"), "dead");
    assert!(!members.contains(":0 "), "{members}");
    nodes.push(site.start(0));
    site.run_until_prints(GET, "good day");
}

#[test]
#[ignore = "needs root and redis-cli"]
fn containers_restart_at_new_addresses_before_dns_is_updated() {
    let site = Site::new();
    let everywhere =
        |ip: &dyn Fn(usize) -> IpAddr| (0..=OPERATOR).for_each(|at| site.write_hosts(at, ip));
    let nodes = [0, 1, 2].map(|at| site.start(at));
    wait_until_all_print(&nodes, "cannot resolve db");
    everywhere(&|of| site.ipv4(of));
    wait_until_all_print(&nodes, READY);
    site.run_until_prints(SET, "OK");
    for node in &nodes {
        node.signal("TERM");
    }
    for mut node in nodes {
        node.wait(SETTLE_TIMEOUT);
    }

    let ipv6: Vec<_> = (0..=OPERATOR).map(|at| site.network.add_ipv6(at)).collect();
    for at in 0..OPERATOR {
        site.write_hosts(at, |of| if of == at { ipv6[of] } else { site.ipv4(of) });
    }
    let nodes = [0, 1, 2].map(|at| site.start(at));
    wait_until_all_print(&nodes, "entered ");
    everywhere(&|of| ipv6[of]);
    site.run_until_prints(GET, "good day");
    drop(nodes);

    // Each node gets the address that its neighbor had.
    everywhere(&|of| ipv6[(of + 1) % 3]);
    let _nodes = [0, 1, 2].map(|node| site.start_in(node, (node + 1) % 3));
    site.run_until_prints(GET, "good day");
}

#[test]
#[ignore = "needs root and redis-cli"]
fn a_fourth_machine_does_not_count_as_a_bootstrap_node() {
    let site = Site::with_names();
    let mut nodes = Vec::from([0, 1, 3].map(|at| site.start(at)));
    wait_until_all_print(&nodes, "no cluster found yet");
    wait_until_all_print(&nodes[..2], "--expect needs 3 nodes, and 2 have found each other");
    nodes.push(site.start(2));
    wait_until_all_print(&nodes, "is alive");
}

#[test]
#[ignore = "needs root and redis-cli"]
fn writes_to_the_first_ready_machine_survive_its_loss() {
    let site = Site::with_names();
    let mut nodes = Vec::from([0, 1, 2].map(|at| site.start(at)));
    wait_until_all_print(&nodes[..1], READY);
    let keys: Vec<_> = (0..50).map(|number| format!("key{number}")).collect();
    site.run_until_prints(
        &format!("redis-cli -h db1 -p 7379 -a PASSWORD MSET {} v", keys.join(" v ")),
        "OK",
    );
    nodes.remove(0);
    // A slot that has only two replicas so far waits for the dead node, hence the recovery.
    let recover = STATUS.replace("status --check", "recover --yes");
    let count = format!("redis-cli -h db2 -p 7379 -a PASSWORD --no-raw EXISTS {}", keys.join(" "));
    let output =
        site.run_until_prints(&format!("sh -c '{recover}; \"$@\"' sh {count}"), "(integer) ");
    assert!(output.contains("(integer) 50"), "{output}");
}

#[test]
#[ignore = "needs root and redis-cli"]
fn status_is_degraded_when_machines_have_created_separate_clusters() {
    let site = Site::with_names();
    let alone = |at: usize| {
        let line = serve_command(at) + " --create";
        Process::start(NODES[at], site.shell(at, at, &line), &folder("life"))
    };
    wait_until_all_print(&[0, 1].map(alone), READY);
    let mut nodes = Vec::from([0, 1].map(|at| site.start(at)));
    site.run_until_prints(&STATUS.replace("--check", ""), "DEGRADED: the --join list of db1 has ");

    nodes.pop();
    fs::remove_dir_all(site.roots[1].join("var")).unwrap();
    nodes.push(site.start(1));
    let output = site.run_until_prints(&STATUS.replace("--check", ""), "members  2 alive");
    assert!(!output.contains("another cluster"), "{output}");
}

fn serve_command(at: usize) -> String {
    format!("piccolo serve --config etc/piccolo.toml --host {}", NODES[at])
}

#[track_caller]
fn wait_until_all_print(nodes: &[Process], text: &str) {
    for node in nodes {
        until(SETTLE_TIMEOUT, text, || {
            let output = node.printed();
            output.contains(text).then_some(()).ok_or(output)
        });
    }
}

/// Machines that have the configuration files, and resolve no host names yet.
struct Site {
    network: Network,
    roots: Vec<PathBuf>,
}

impl Site {
    fn new() -> Self {
        let roots: Vec<_> = (0..=OPERATOR).map(|_| folder("machine")).collect();
        run_ok(Command::new("sh").args(["-ec", CONFIGURATION_SCRIPT]).current_dir(&roots[0]));
        fs::write(roots[0].join("etc/hosts"), "").unwrap();
        fs::write(roots[0].join("etc/nsswitch.conf"), "hosts: files\n").unwrap();
        for root in &roots[1..] {
            run_ok(Command::new("cp").arg("-a").arg(roots[0].join("etc")).arg(root));
        }
        Self { network: Network::new(roots.len()), roots }
    }

    /// As [`Self::new`], but every machine resolves all host names.
    fn with_names() -> Self {
        let site = Self::new();
        (0..=OPERATOR).for_each(|at| site.write_hosts(at, |of| site.ipv4(of)));
        site
    }

    fn ipv4(&self, at: usize) -> IpAddr {
        self.network.address(at, 0).ip()
    }

    fn write_hosts(&self, at: usize, ip: impl Fn(usize) -> IpAddr) {
        let lines: Vec<_> =
            (0..).zip(NODES).map(|(of, name)| format!("{} {name}\n", ip(of))).collect();
        fs::write(self.roots[at].join("etc/hosts"), lines.concat()).unwrap();
    }

    /// A command that uses the files of machine `at` and runs in the given network namespace, which
    /// has its own mounts.
    fn shell(&self, at: usize, namespace: usize, command: &str) -> Command {
        let names = "for file in etc/hosts etc/nsswitch.conf; do mount --bind $file /$file; done";
        let [ip, inside @ ..] = self.network.exec_prefix(namespace);
        let mut shell = Command::new(ip);
        shell.args(inside).args(["sh", "-ec", &format!("{names}; exec {command} \"$@\""), "sh"]);
        shell.env_clear().env("PATH", path_with_programs()).current_dir(&self.roots[at]);
        shell
    }

    fn start(&self, at: usize) -> Process {
        self.start_in(at, at)
    }

    fn start_in(&self, at: usize, namespace: usize) -> Process {
        let command = self.shell(at, namespace, &serve_command(at));
        Process::start(NODES[at], command, &folder("life"))
    }

    fn prometheus(&self) -> Prometheus {
        let admins = NODES.iter().map(|name| format!("{name}:7381"));
        let (root, token) = (&self.roots[OPERATOR], Some("etc/piccolo/admin.token"));
        let api = Admin(self.network.address(OPERATOR, 9090));
        Prometheus::start_with(
            self.shell(OPERATOR, OPERATOR, "prometheus"),
            api,
            admins,
            root,
            token,
        )
    }

    /// Repeats a command on the operator's machine until it succeeds and prints `text`. Returns its
    /// output.
    #[track_caller]
    fn run_until_prints(&self, command: &str, text: &str) -> String {
        let password = "$(cat etc/piccolo/password)";
        let mut command = self.shell(OPERATOR, OPERATOR, &command.replace("PASSWORD", password));
        until(SETTLE_TIMEOUT, text, || match run(&mut command) {
            (status, output) if status.success() && output.contains(text) => Ok(output),
            (_, output) => Err(output),
        })
    }
}
