//! `piccolo leave NAME` through other nodes, and the hooks of the page on autoscaling.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering::SeqCst};
use std::{fs, thread};

use crate::guide::path_with_programs;
use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, Process, Reply, until};

const KEYS: usize = 200;

/// Runs `piccolo leave`, asserts its exit code and a part of its output, and returns the output.
#[track_caller]
pub(crate) fn assert_leave(at: SocketAddr, words: &[&str], code: i32, text: &str) -> String {
    let admin = format!("--admin={at}");
    let (status, printed) = run(Command::new(piccolo()).args(["leave", &admin]).args(words));
    assert!(status.code() == Some(code) && printed.contains(text), "{status}: {printed}");
    printed
}

/// Waits for the clean exit of a node that has left, and drops it from the cluster.
#[track_caller]
pub(crate) fn forget_left(cluster: &mut Cluster, name: &str) -> Node {
    let at = cluster.nodes.iter().position(|node| node.name == name).unwrap();
    let mut node = cluster.nodes.remove(at);
    let mut process = node.process.take().unwrap();
    assert!(process.wait(HANG_TIMEOUT).success(), "{}", process.printed());
    node
}

#[test]
#[ignore = "needs an optimized build"]
fn the_manuals_hook_scales_in_through_a_load_balancer() {
    let mut cluster = Cluster::start("leave-hook", 4, &["--replicas", "1"]);
    write_keys(&cluster.nodes[0], "v");
    let balancer = balance(cluster.nodes.iter().map(|node| node.admin.0).collect());
    let (status, printed) = run(&mut hook(0, balancer));
    assert!(!status.success() && printed.contains("give the names"), "{printed}");
    assert!(run_ok(hook(0, balancer).arg("d")).ends_with("d has left\n"));
    forget_left(&mut cluster, "d");
    assert_eq!(run_ok(hook(0, balancer).arg("d")), "d has left already\n");
    assert_keys(&cluster.nodes[0], "v");
}

#[test]
#[ignore = "needs curl and an optimized build"]
fn the_manuals_spot_hook_leaves_only_after_the_notice() {
    let mut cluster = Cluster::start("leave-spot", 3, &["--replicas", "1"]);
    write_keys(&cluster.nodes[0], "v");
    let mut spot = hook(1, cluster.nodes[0].admin.0);
    // The hook has no default address, so it can reach only the mock.
    let (status, printed) = run(spot.env("NODE_NAME", "c"));
    assert!(!status.success() && printed.contains("METADATA_URL"), "{printed}");
    let notice = Arc::new(Notice { status: 500.into(), polls: 0.into() });
    spot.env("METADATA_URL", serve_metadata(notice.clone()));
    let mut spot = Process::start("spot", spot, &cluster.folder);
    spot.wait_for_output("cannot read the notice: HTTP 500");
    notice.status.store(404, SeqCst);
    let wanted = notice.polls.load(SeqCst) + 2;
    until(HANG_TIMEOUT, "the hook polls again", || {
        (notice.polls.load(SeqCst) >= wanted).then_some(()).ok_or_else(|| spot.printed())
    });
    assert_eq!(cluster.nodes[2].admin.json("/v1/node").unwrap()["leaving"], false);
    assert!(!spot.printed().contains("HTTP 40"), "{}", spot.printed());
    notice.status.store(200, SeqCst);
    assert!(spot.wait(HANG_TIMEOUT).success(), "{}", spot.printed());
    forget_left(&mut cluster, "c");
    assert_keys(&cluster.nodes[0], "v");
}

#[test]
#[ignore = "needs curl and an optimized build"]
fn the_manuals_spot_hook_retries_until_the_node_has_left() {
    let mut cluster = Cluster::start("leave-spot-retry", 1, &["--replicas", "1"]);
    let notice = Arc::new(Notice { status: 200.into(), polls: 0.into() });
    let mut spot = hook(1, cluster.nodes[0].admin.0);
    spot.env("NODE_NAME", "b").env("METADATA_URL", serve_metadata(notice));
    let mut spot = Process::start("spot", spot, &cluster.folder);
    spot.wait_for_output("piccolo members");
    cluster.start_joining(&["--replicas", "1"]);
    assert!(spot.wait(HANG_TIMEOUT).success(), "{}", spot.printed());
    forget_left(&mut cluster, "b");
}

/// The asked node has next to no slots, so it has left long before the other one.
#[test]
#[ignore = "needs an optimized build"]
fn a_node_that_has_left_still_reports_on_the_rest_of_its_group() {
    let mut cluster = Cluster::start_with("leave-group", 3, &["--replicas", "1"], |node| {
        node.set_flag("--weight", if node.name == "b" { "1" } else { "50" });
        node.set_flag("--move-steps-per-second", if node.name == "c" { "1000" } else { "0" });
    });
    write_keys(&cluster.nodes[0], "v");
    let b = cluster.nodes[1].admin.0;
    assert_leave(b, &["a", "b", "c", "--dry-run"], 1, "no node would remain");
    assert_leave(b, &["a", "b", "c", "--force"], 1, "stop the nodes with SIGTERM");
    assert_leave(b, &["b", "c", "b", "-o", "json"], 0, "\"left\"");
    for name in ["b", "c"] {
        forget_left(&mut cluster, name);
    }
    assert_keys(&cluster.nodes[0], "v");
    assert_leave(cluster.nodes[0].admin.0, &["a"], 1, "no other live member");
}

/// The other nodes lack room, so no leave ends by itself.
#[test]
#[ignore = "needs an optimized build"]
fn a_leave_by_name_is_previewed_canceled_and_fails_with_its_node() {
    let flags = ["--replicas=1", "--shards=1"];
    let mut cluster = Cluster::start_with("leave-cancel", 2, &flags, |node| {
        node.add_flags(["--weight=1", "--max-memory=16m"]);
    });
    let a = cluster.nodes[0].admin.0;
    let mut node = Node::new("c", &cluster.folder).flags(["--join", &cluster.seeds()]);
    // The default name is the peer address.
    let name = &node.peer.to_string();
    node.add_flags(flags.into_iter().chain(["--name", name, "--weight=50", "--max-memory=256m"]));
    node.start();
    node.wait_ready();
    let mut client = node.connect();
    for key in (0..64).map(|at| at.to_string()) {
        assert_eq!(client.call_retrying(&["SETRANGE", &key, "1000000", "x"]).error(), None);
    }
    until(HANG_TIMEOUT, "the forecast counts the keys", || {
        let forecast =
            cluster.nodes[0].admin.json(&format!("/v1/cluster/forecast?leave={name}"))?;
        forecast["refused_because"].is_string().then_some(()).ok_or(forecast.to_string())
    });
    assert_leave(a, &["nobody"], 1, "nobody is not a member");
    assert_leave(a, &[&node.admin.0.to_string()], 2, "not both");
    assert_leave(a, &[name, "--dry-run"], 1, &format!("without {name}:"));
    assert_leave(a, &[name], 1, "--force");
    assert_eq!(node.admin.json("/v1/node").unwrap()["leaving"], false);
    for _ in 0..2 {
        assert_leave(a, &[name, "--force", "--wait=1"], 1, "it continues to leave");
    }
    let watch = || {
        let mut command = Command::new(piccolo());
        command.args(["leave", name, "--force"]).env("PICCOLO_ADMIN", a.to_string());
        let process = Process::start("leave", command, &folder("leave-watch"));
        process.wait_for_output("to hand over");
        process
    };
    let mut watching = watch();
    for _ in 0..2 {
        assert_leave(a, &[name, "--cancel"], 0, "will stay");
    }
    assert_eq!(watching.wait(HANG_TIMEOUT).code(), Some(1));
    assert!(watching.printed().contains("was canceled"), "{}", watching.printed());
    let mut watching = watch();
    node.kill();
    assert_eq!(watching.wait(HANG_TIMEOUT).code(), Some(1));
    assert!(watching.printed().contains("is not known to have left"), "{}", watching.printed());
    assert_leave(a, &[name], 1, "is dead, and cannot hand over its slots");
    cluster.kill_all();
}

#[test]
#[ignore = "needs an optimized build"]
fn a_member_with_a_token_leaves_only_through_a_node_with_that_token() {
    let mut cluster = Cluster::start("leave-token", 1, &["--replicas", "1"]);
    let token = |name: &str| cluster.folder.join(name).to_str().unwrap().to_owned();
    let [ours, other] = ["ours", "other"].map(token);
    for file in [&ours, &other] {
        fs::write(file, format!("the-token-of-{}", &file[file.len() - 4..])).unwrap();
    }
    for file in [&other, &ours, &ours] {
        cluster.add(&["--replicas", "1", "--admin-open-probes", "--admin-token", file]);
    }
    let [a, b, c] = [0, 1, 2].map(|at| cluster.nodes[at].admin.0);
    assert_leave(c, &["d"], 1, "a token is needed");
    assert_leave(a, &["d"], 1, "d has an admin token that this node lacks");
    assert_eq!(cluster.nodes[0].admin.post("/v1/cluster/leave?name=d").unwrap().0, 403);
    assert_leave(b, &["d", "--admin-token", &other], 1, "d has an admin token that");
    let log = cluster.nodes[3].complete_log();
    assert!(log.contains("admin-auth-failed") && !log.contains("leaving the cluster"), "{log}");
    assert_leave(c, &["d", "--admin-token", &ours], 0, "d has left\n");
    cluster.nodes[3].running().wait_for_output("through c");
}

/// The shell script with this index on the page.
fn hook(index: usize, admin: SocketAddr) -> Command {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/autoscaling.md");
    let page = fs::read_to_string(page).unwrap();
    let (script, _) = page.split("```sh\n").nth(index + 1).unwrap().split_once("```").unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", script, "hook"]).env_clear().env("PATH", path_with_programs());
    command.env("ADMIN_ADDRESS", admin.to_string());
    command
}

/// A round-robin load balancer without health checks: it closes a connection whose node is gone.
fn balance(nodes: Vec<SocketAddr>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for (client, node) in listener.incoming().flatten().zip(nodes.iter().cycle()) {
            let Ok(node) = TcpStream::connect(node) else { continue };
            for (from, to) in [(&client, &node), (&node, &client)] {
                let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                thread::spawn(move || {
                    drop(io::copy(&mut from, &mut to));
                    drop(to.shutdown(Shutdown::Write));
                });
            }
        }
    });
    address
}

struct Notice {
    /// The HTTP status of its URL.
    status: AtomicU16,
    polls: AtomicUsize,
}

/// A mock of EC2's instance metadata service on loopback. Returns its URL.
fn serve_metadata(notice: Arc<Notice>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let has = |start| head.iter().any(|line| line.starts_with(start));
            let (status, body) = if has("PUT /latest/api/token ") {
                if has("X-aws-ec2-metadata-token-ttl-seconds: ") { (200, "t0") } else { (400, "") }
            } else if !has("X-aws-ec2-metadata-token: t0") {
                (401, "")
            } else if has("GET /latest/meta-data/spot/instance-action ") {
                notice.polls.fetch_add(1, SeqCst);
                (notice.status.load(SeqCst), "")
            } else {
                (404, "")
            };
            drop(write!(client, "HTTP/1.1 {status} Mock\r\nConnection: close\r\n\r\n{body}"));
        }
    });
    url
}

#[track_caller]
pub(crate) fn write_keys(node: &Node, value: &str) {
    let mut client = node.connect();
    for key in (0..KEYS).map(|at| at.to_string()) {
        assert_eq!(client.call_retrying(&["SET", &key, value]), Reply::ok());
    }
}

#[track_caller]
pub(crate) fn assert_keys(node: &Node, value: &str) {
    let mut client = node.connect();
    for key in (0..KEYS).map(|at| at.to_string()) {
        assert_eq!(client.call_retrying(&["GET", &key]), Reply::bulk(value.as_bytes()), "{key}");
    }
}
