//! `piccolo dev`: a cluster with one command, a failover by the commands that it prints, and no
//! process left behind.

// These tests find processes and sockets in `/proc`.
#![cfg(target_os = "linux")]

mod laboratory;

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Mutex;

use serde_json::Value;

use crate::harness::process::{MARKER_VARIABLE, cerializer, folder, piccolo, run_ok};
use crate::harness::{Admin, Client, HANG_TIMEOUT, Process, Reply, until};

/// The last line of the startup banner.
const READY: &str = "Ctrl-C ends it.";
/// Enough keys that every node leads some.
const KEYS: usize = 100;

#[test]
#[ignore = "needs an optimized build"]
fn dev_shows_a_failover_by_the_commands_that_it_prints() {
    let mut dev = Dev::start("dev-failover", &[]);
    let banner = dev.expect(READY);
    assert_fits_one_screen(&banner);
    for setting in ["config set max-memory", "config set evict"] {
        assert!(dev.paste(line_with(&banner, setting)).contains("cluster"), "{setting}");
    }
    dev.write_keys(1);

    dev.paste(line_with(&banner, "kill -9 "));
    dev.expect("node-2 has exited (signal: 9 (SIGKILL)).");
    let advice = dev.expect("Failover complete");
    dev.expect("all 16384 slots are served by node-1 and node-3.");
    dev.assert_keys(&[1, 3]);
    dev.assert_keys_over_rest();

    dev.enter(between(&advice, "type `", "`"));
    dev.expect("node-2 is ready");
    dev.assert_keys(&[2]);
    dev.interrupt();
}

#[test]
#[ignore = "needs redis-cli and curl"]
fn dev_with_tls_prints_commands_that_work_and_deletes_its_certificate() {
    let folder = folder("dev-tls");
    let temporary = folder.join("Ann's files");
    fs::create_dir(&temporary).unwrap();
    let mut command = Command::new(piccolo());
    command.env("TMPDIR", &temporary);
    let mut dev = Dev::spawn(command, &folder, free_ports(), &["--tls", "--nodes=1"]);
    let banner = dev.expect(READY);
    let replies =
        [("set greeting", "OK"), (" -c -p", "hello"), ("curl", "hello"), (" status", "OK")];
    for (command, reply) in replies {
        assert!(dev.paste(line_with(&banner, command)).contains(reply), "{command}");
    }
    assert_eq!(dev.admin(1).get("/livez").unwrap().0, 400, "clear text");
    let line = format!("exec {}", line_with(&banner, " serve --name node-2 "));
    let second = Process::start("node-2", shell(&line, &folder), &folder);
    dev.expect("node-2 was started outside dev");
    drop(second);
    dev.interrupt();
    assert_eq!(fs::read_dir(temporary).unwrap().count(), 0);
}

#[test]
#[ignore = "needs minutes"]
fn dev_serves_without_input_and_ctrl_c_stops_everything() {
    let mut dev = Dev::start("dev", &[]);
    dev.process.close_stdin();
    let banner = dev.expect(READY);
    let nodes: Vec<SocketAddr> = client_addresses(&banner).into_iter().collect();
    assert_eq!(nodes.len(), 3, "{banner}");
    for (at, &node) in nodes.iter().enumerate() {
        let mut one = Client::connect(node);
        let mut next = Client::connect(nodes[(at + 1) % nodes.len()]);
        for number in 0..100 {
            let (key, value) = (format!("dev:{at}:{number}"), format!("{number}"));
            assert_eq!(one.call(&["SET", &key, &value]), Reply::ok());
            assert_eq!(next.call(&["GET", &key]), Reply::bulk(value.as_bytes()));
        }
    }
    assert!(marked_processes(&dev.folder).len() > 4, "the nodes are processes of their own");
    assert!(banner.contains("redis-cli"), "it prints commands to try: {banner}");
    dev.interrupt();
}

#[test]
#[ignore = "needs minutes"]
fn dev_restarts_the_first_node_into_the_same_cluster_and_adds_one() {
    let mut dev = Dev::start("dev-first", &[]);
    let banner = dev.expect(READY);
    let cluster = dev.cluster_id(1);
    dev.write_keys(1);
    dev.enter("kill 1");
    let page = addresses(line_with(&dev.expect("Failover complete"), "Its web page is gone"));
    assert_eq!(Vec::from_iter(page), [dev.admin(2).0]);
    assert_eq!(dev.admin(2).get("/").unwrap().0, 200);
    dev.assert_keys_over_rest();
    dev.enter("restart 1");
    dev.expect("node-1 is ready");
    assert_eq!(dev.cluster_id(1), cluster);
    dev.assert_keys(&[1]);

    dev.enter("restart 1");
    dev.expect("node-1 has stopped.");
    dev.expect("node-1 is ready");
    assert_eq!(dev.cluster_id(1), cluster);
    dev.assert_keys(&[1]);

    dev.enter(line_with(&banner, "add node-4").split(' ').next().unwrap());
    dev.expect("node-4 is ready");
    dev.assert_keys(&[4]);
    dev.interrupt();
}

#[test]
#[ignore = "needs minutes"]
fn dev_prints_serve_commands_that_work_in_another_directory() {
    let mut dev = Dev::start("dev-pasted", &["--data-dir", "Ann's keys"]);
    let banner = dev.expect(READY);
    dev.write_keys(1);
    dev.paste(line_with(&banner, "kill -9 "));
    let advice = dev.expect("Failover complete");
    let line = line_with(&advice, " serve --name node-2 ");
    assert_eq!(line, line_with(&banner, " serve --name node-2 "));

    let elsewhere = folder("dev-pasted-elsewhere");
    let start =
        |name, line| Process::start(name, shell(&format!("exec {line}"), &elsewhere), &elsewhere);
    let second = start("node-2", line);
    dev.expect("node-2 was started outside dev");
    dev.expect("node-2 is ready");
    let fourth = start("node-4", line_with(&banner, " serve --name node-4 "));
    dev.expect("node-4 is ready");
    dev.assert_keys(&[2, 4]);
    assert!(dev.folder.join("Ann's keys/node-4").is_dir());

    dev.enter("kill 4");
    dev.expect("node-4 was started outside dev: stop it in its own terminal");
    drop(fourth);
    dev.expect("node-4 has exited.");
    dev.expect("all 16384 slots are served by node-1, node-2 and node-3.");
    dev.interrupt();
    dev.expect("node-2 keeps running");
    drop(second);

    fs::remove_file(dev.folder.join("dev.log")).unwrap();
    let flags = ["--data-dir", "Ann's keys"];
    let mut dev = Dev::spawn(Command::new(piccolo()), &dev.folder, dev.base_port, &flags);
    dev.expect("4 nodes are ready");
    dev.assert_keys(&[1]);
    dev.interrupt();
}

#[test]
#[ignore = "needs minutes"]
fn dev_explains_how_to_regain_a_lost_quorum() {
    let mut dev = Dev::start("dev-quorum", &[]);
    dev.expect(READY);
    dev.write_keys(1);
    dev.enter("kill 2");
    dev.expect("Failover complete");
    dev.assert_keys(&[1]);
    dev.enter("kill 3");
    dev.expect("Quorum is lost: only node-1 is up.");
    let output = dev.expect("Still waiting for all slots");
    assert!(!output.contains("Failover complete"), "{output}");
    dev.enter("restart 2\nrestart 3");
    dev.expect("All 16384 slots are served by node-1, node-2 and node-3.");
    dev.assert_keys(&[1, 2, 3]);
    dev.interrupt();
}

#[test]
#[ignore = "needs minutes"]
fn dev_promises_no_failover_with_two_nodes() {
    let mut dev = Dev::start("dev-two", &["--nodes=2"]);
    assert!(dev.expect(READY).contains("A failover needs three nodes"));
    dev.write_keys(1);
    dev.enter("kill 2");
    dev.expect("Two nodes have no failover");
    dev.expect("Still waiting for all slots");
    dev.enter("restart 2");
    dev.expect("All 16384 slots are served by node-1 and node-2.");
    dev.assert_keys(&[1, 2]);
    dev.interrupt();
}

#[test]
#[ignore = "needs minutes"]
fn dev_keeps_running_when_a_node_leaves() {
    let mut dev = Dev::start("dev-leave", &["--data-dir=keys"]);
    dev.expect(READY);
    dev.write_keys(1);
    assert_eq!(dev.admin(1).post("/v1/node/leave").unwrap().0, 202);
    dev.expect("node-1 has stopped.");
    dev.expect("All 16384 slots are served by node-2 and node-3.");
    dev.enter("restart 1");
    dev.expect("node-1 is ready");
    assert_eq!(dev.cluster_id(1), dev.cluster_id(2));
    dev.assert_keys(&[1]);
    dev.interrupt();
}

#[test]
fn dev_survives_cerializer_and_wrong_commands_but_not_its_last_node() {
    let mut dev = Dev::start("dev-one", &["--nodes=1"]);
    assert!(dev.expect(READY).contains("dev exits with its last node"));
    dev.write_keys(1);
    dev.enter("kill rest");
    dev.expect("cerializer has exited");
    let advice = dev.expect(" to start it.");
    dev.enter(between(&advice, "Type `", "`"));
    dev.expect("cerializer is ready");
    dev.assert_keys_over_rest();

    let _holder = TcpListener::bind(dev.address(2, 0)).unwrap();
    for (typed, answer) in [
        ("GET greeting", "unknown command"),
        ("kill 2", "there is no node-2"),
        ("restart 1", "node-1 is the last node"),
        ("add", "cannot start node-2: address in use"),
        ("help", "restart N"),
    ] {
        dev.enter(typed);
        dev.expect(answer);
    }

    dev.enter("kill 1");
    assert_eq!(dev.wait().code(), Some(1), "{}", dev.process.printed());
    dev.expect("node-1 has exited (signal: 9 (SIGKILL)).");
    dev.expect("no node is left: the keys are lost");
    dev.expect("processes to stop: 1");
    assert_eq!(dev.process.printed().matches("node-1 has exited").count(), 1);
}

#[test]
fn dev_exits_with_0_when_its_last_node_is_shut_down() {
    let mut dev = Dev::start("dev-shutdown", &["--nodes=1"]);
    dev.expect(READY);
    drop(Client::connect(dev.address(1, 0)).try_call(&["SHUTDOWN"]));
    assert!(dev.wait().success(), "{}", dev.process.printed());
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn dev_leaves_no_process_behind_when_it_is_terminated_or_killed() {
    for signal in ["TERM", "KILL"] {
        let mut dev = Dev::start("dev-signalled", &["--nodes=1"]);
        dev.expect(READY);
        // Like a supervisor, signal the parent and not its children.
        dev.process.signal(signal);
        assert_eq!(dev.wait().success(), signal == "TERM", "{}", dev.process.printed());
    }
}

#[test]
fn dev_fails_when_a_node_exits_during_startup() {
    let mut dev = Dev::start("dev-startup", &["--data-dir=/dev/null"]);
    assert_eq!(dev.wait().code(), Some(1), "{}", dev.process.printed());
    dev.expect("exited unexpectedly (exit status: 2): see its output above");
}

#[test]
fn dev_names_a_taken_port_before_it_builds_or_starts_anything() {
    let (folder, base_port) = (folder("dev-taken"), free_ports());
    let _holder = TcpListener::bind((Ipv4Addr::LOCALHOST, base_port)).unwrap();
    let mut dev = Dev::spawn(cargo_run(&folder, "echo built"), &folder, base_port, &[]);
    let (status, output) = (dev.wait(), dev.process.printed());
    assert_eq!(status.code(), Some(2), "{output}");
    assert!(output.contains(&base_port.to_string()), "{output}");
    assert_eq!(output.lines().filter(|line| !line.trim().is_empty()).count(), 1, "{output}");
}

#[test]
#[ignore = "needs minutes"]
fn dev_prints_its_page_first_reports_progress_and_runs_without_rest() {
    let (folder, base_port) = (folder("dev-no-rest"), free_ports());
    let _holder = TcpListener::bind((Ipv4Addr::LOCALHOST, rest_port(base_port))).unwrap();
    let mut dev = Dev::spawn(Command::new(piccolo()), &folder, base_port, &[]);
    let output = dev.expect(READY);
    dev.interrupt();
    let shutdown_output =
        dev.process.printed().split_once("processes to stop").unwrap().1.to_owned();
    assert!(!shutdown_output.contains("WARN"), "{shutdown_output}");
    let page = format!("Watch the cluster at http://{}/\n", dev.admin(1).0);
    assert!(output.starts_with(&page), "{output}");
    for text in ["waiting for node-", "no REST: address in use"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert!(line_with(&output, " status --admin ").contains("piccolo"), "{output}");
}

#[test]
fn dev_builds_cerializer_under_cargo_run() {
    let folder = folder("dev-cargo");
    let build = r#"echo "cargo build $* [$CARGO_PKG_NAME]"; ln -s "$BUILT" "a target/release/""#;
    let mut command = cargo_run(&folder, build);
    command.env("BUILT", cerializer());
    let mut dev = Dev::spawn(command, &folder, free_ports(), &["--nodes=1"]);
    let root = folder.canonicalize().unwrap();
    dev.expect(&format!(
        "cargo build --bin cerializer --profile release --manifest-path {0}/Cargo.toml \
         --target-dir {0}/a target []",
        root.display()
    ));
    let banner = dev.expect(READY);
    dev.write_keys(1);
    dev.assert_keys_over_rest();
    assert!(dev.paste(line_with(&banner, " status --admin ")).starts_with("OK"));
    dev.interrupt();
}

#[test]
fn dev_runs_without_rest_when_the_build_fails() {
    let folder = folder("dev-cargo-fails");
    let mut dev = Dev::spawn(cargo_run(&folder, "exit 101"), &folder, free_ports(), &["--nodes=1"]);
    dev.expect("no REST: cerializer was not built (exit status: 101): fix `cargo build --bin");
    dev.expect(READY);
    dev.interrupt();
}

#[test]
fn dev_stops_the_build_at_ctrl_c() {
    let folder = folder("dev-cargo-interrupted");
    let command = cargo_run(&folder, "sleep 1000 & echo compiling; wait");
    let mut dev = Dev::spawn(command, &folder, free_ports(), &[]);
    dev.expect("compiling");
    dev.interrupt();
    assert!(!dev.process.printed().contains(READY), "{}", dev.process.printed());
}

#[test]
fn dev_calls_no_cargo_when_installed_or_without_rest() {
    for is_installed in [true, false] {
        let (folder, base_port) = (folder("dev-no-cargo"), free_ports());
        let command = cargo_run(&folder, "echo cargo was called");
        let mut flags = vec!["--nodes=1"];
        if is_installed {
            fs::remove_file(folder.join("a target/release/.cargo-lock")).unwrap();
        } else {
            flags.push("--rest-port=0");
        }
        let mut dev = Dev::spawn(command, &folder, base_port, &flags);
        let output = dev.expect(READY);
        assert!(!output.contains("cargo was called"), "{output}");
        assert_eq!(
            output.contains("install it as you installed piccolo"),
            is_installed,
            "{output}"
        );
        dev.interrupt();
    }
}

/// `script` gives an interactive bash a terminal, and passes our input on as keystrokes.
#[test]
#[ignore = "needs script and bash"]
fn dev_keeps_running_as_a_background_job_of_a_shell() {
    let (folder, base_port) = (folder("dev-background"), free_ports());
    let mut terminal = Command::new("script");
    terminal.args(["-qfc", "exec bash --norc -i", "/dev/null"]).current_dir(&folder);
    terminal.env(MARKER_VARIABLE, &folder).env("DEV", piccolo()).env("HISTFILE", "");
    let process = Process::start_with_stdin("terminal", terminal, &folder);
    let mut dev = Dev { process, folder, base_port, consumed_bytes: 0 };
    let rest_port = rest_port(base_port);
    dev.enter(&format!("$DEV dev --nodes=1 --base-port={base_port} --rest-port={rest_port} &"));
    dev.expect(READY);
    // The second line waits in the terminal while the first one runs.
    let typeahead = "sleep 1\nsleep 1; echo job is $(jobs | cut -d' ' -f3).";
    dev.enter(typeahead);
    dev.expect("job is Running.");

    dev.enter("fg");
    dev.expect("dev --nodes=1");
    dev.enter("help");
    dev.expect("restart N");
    dev.press("\x1a");
    dev.expect("Stopped");
    dev.enter(&format!("bg; {typeahead}"));
    dev.expect("job is Running.");

    dev.enter("fg; exit");
    dev.expect("dev --nodes=1");
    dev.enter("quit");
    assert!(dev.wait().success(), "{}", dev.process.printed());
}

/// A running `piccolo dev` on its own ports. Nodes are numbered from 1, as in its output.
struct Dev {
    process: Process,
    folder: PathBuf,
    base_port: u16,
    /// Bytes of its output that [`Dev::expect`] has consumed.
    consumed_bytes: usize,
}

impl Dev {
    #[track_caller]
    fn start(test: &str, flags: &[&str]) -> Self {
        Self::spawn(Command::new(piccolo()), &folder(test), free_ports(), flags)
    }

    #[track_caller]
    fn spawn(mut piccolo: Command, folder: &Path, base_port: u16, flags: &[&str]) -> Self {
        piccolo.arg("dev").arg(format!("--base-port={base_port}")).args(flags);
        if !flags.contains(&"--rest-port=0") {
            piccolo.arg(format!("--rest-port={}", rest_port(base_port)));
        }
        piccolo.env(MARKER_VARIABLE, folder).current_dir(folder);
        let process = Process::start_with_stdin("dev", piccolo, folder);
        Self { process, folder: folder.to_owned(), base_port, consumed_bytes: 0 }
    }

    /// Waits until `text` is printed after the previously expected text. Returns the output in
    /// between, `text` included.
    #[track_caller]
    fn expect(&mut self, text: &str) -> String {
        let consumed = until(HANG_TIMEOUT, &format!("dev prints {text:?}"), || {
            let exit = self.process.exit_status();
            let unread = self.process.printed().split_off(self.consumed_bytes);
            let end = unread.find(text).map(|at| at + text.len());
            assert!(end.is_some() || exit.is_none(), "{exit:?} before {text:?}: {unread}");
            end.map(|end| unread[..end].to_owned()).ok_or(unread)
        });
        self.consumed_bytes += consumed.len();
        consumed
    }

    /// Types a line into its standard input.
    #[track_caller]
    fn enter(&self, line: &str) {
        self.press(&format!("{line}\n"));
    }

    #[track_caller]
    fn press(&self, keys: &str) {
        fs::write(format!("/proc/{}/fd/0", self.process.pid()), keys).unwrap();
    }

    /// Runs a line in another shell and returns its output.
    #[track_caller]
    fn paste(&self, line: &str) -> String {
        run_ok(&mut shell(line, &self.folder))
    }

    /// Ctrl-C must stop everything.
    #[track_caller]
    fn interrupt(&mut self) {
        self.process.signal_group("INT");
        let status = self.wait();
        assert!(status.success(), "Ctrl-C gave {status}: {}", self.process.printed());
    }

    /// Waits until `dev` and everything that it started have exited.
    #[track_caller]
    fn wait(&mut self) -> ExitStatus {
        let status = self.process.wait(HANG_TIMEOUT);
        until(HANG_TIMEOUT, "no process is left", || {
            let left = marked_processes(&self.folder);
            if left.is_empty() { Ok(()) } else { Err(format!("still there: {left:?}")) }
        });
        status
    }

    fn address(&self, node: u16, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + 10 * (node - 1) + offset).into()
    }

    fn admin(&self, node: u16) -> Admin {
        Admin(self.address(node, 2))
    }

    #[track_caller]
    fn cluster_id(&self, node: u16) -> String {
        let (_, body) =
            until(HANG_TIMEOUT, "the node answers", || self.admin(node).get("/v1/node"));
        let status: Value = serde_json::from_str(&body).unwrap();
        status["cluster"].as_str().expect("the node is in a cluster").to_owned()
    }

    #[track_caller]
    fn write_keys(&self, node: u16) {
        let mut client = Client::connect(self.address(node, 0));
        for at in 0..KEYS {
            let reply = call(&mut client, &["SET", &format!("key-{at}"), &at.to_string()]);
            assert_eq!(reply, Reply::ok(), "key-{at}");
        }
        // Tests kill a node next, which must not coincide with the stall of another one.
        until(HANG_TIMEOUT, "all slots are fully replicated", || self.admin(node).rebalanced());
    }

    #[track_caller]
    fn assert_keys(&self, nodes: &[u16]) {
        for &node in nodes {
            let mut client = Client::connect(self.address(node, 0));
            for at in 0..KEYS {
                let reply = call(&mut client, &["GET", &format!("key-{at}")]);
                assert_eq!(reply, Reply::bulk(at.to_string().as_bytes()), "node-{node}");
            }
        }
    }

    #[track_caller]
    fn assert_keys_over_rest(&self) {
        let rest = Admin((Ipv4Addr::LOCALHOST, rest_port(self.base_port)).into());
        for at in 0..KEYS {
            let answer = until(HANG_TIMEOUT, "REST answers", || {
                match rest.get(&format!("/v1/kv/key-{at}"))? {
                    (503 | 504, try_again) => Err(try_again),
                    answer => Ok(answer),
                }
            });
            assert_eq!(answer, (200, at.to_string()));
        }
    }
}

/// Repeats an idempotent command that timed out in the cluster, as it may on a busy machine.
#[track_caller]
fn call(client: &mut Client, command: &[&str]) -> Reply {
    until(HANG_TIMEOUT, "the command is executed", || {
        let reply = client.call(command);
        let timeouts = ["CLUSTERDOWN", "UNKNOWN"];
        match reply.error().filter(|error| timeouts.iter().any(|code| error.starts_with(code))) {
            Some(error) => Err(error.to_owned()),
            None => Ok(reply),
        }
    })
}

/// A command for `piccolo` as `cargo run --release` starts it in a clone at `folder`, with no
/// cerializer next to it. `CARGO` is a shell, so that `cargo build` runs the script `build`.
fn cargo_run(folder: &Path, build: &str) -> Command {
    let root = folder.canonicalize().unwrap();
    let profile = root.join("a target/release");
    fs::create_dir_all(&profile).unwrap();
    fs::write(profile.join(".cargo-lock"), "").unwrap();
    fs::write(root.join("build"), build).unwrap();
    let program = profile.join("piccolo");
    if fs::hard_link(piccolo().canonicalize().unwrap(), &program).is_err() {
        // If this process made the copy, another test's fork could hold the file open: ETXTBSY.
        run_ok(Command::new("cp").arg(piccolo()).arg(&program));
    }
    let mut command = Command::new(program);
    command.env("CARGO", "/bin/sh").env("CARGO_PKG_NAME", "piccolo-engine");
    command.env("CARGO_MANIFEST_DIR", root.join("engine"));
    command
}

fn shell(line: &str, folder: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(folder);
    shell
}

/// Reserves consecutive ports for four nodes, below the harness's range. Returns the first port.
fn free_ports() -> u16 {
    const BLOCKS: u32 = 100;
    const BLOCK_PORTS: u16 = 40;
    /// A block belongs to the test that listens on its last port, which no node uses.
    static LOCKS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    // A trial bind would stay open in a process that another test is forking at that moment.
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(|table| format!("/proc/net/{table}"));
    let sockets = tables.map(|table| fs::read_to_string(table).unwrap_or_default()).concat();
    let is_free = |port: u16| !sockets.contains(&format!(":{port:04X} "));
    let (first, lock) = (0..BLOCKS)
        .map(|at| 10_000 + ((std::process::id() + at) % BLOCKS) as u16 * BLOCK_PORTS)
        .filter(|&first| (first..first + BLOCK_PORTS).all(is_free))
        .find_map(|first| {
            Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first + BLOCK_PORTS - 1)).ok()?))
        })
        .expect("a block of free ports");
    LOCKS.lock().unwrap().push(lock);
    first
}

/// In the gap between the first two nodes.
fn rest_port(base_port: u16) -> u16 {
    base_port + 5
}

#[track_caller]
fn line_with<'a>(text: &'a str, part: &str) -> &'a str {
    let line = text.lines().find(|line| line.contains(part));
    line.unwrap_or_else(|| panic!("no {part:?} in {text}")).trim()
}

#[track_caller]
fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let found = text.split_once(before).and_then(|(_, rest)| rest.split_once(after));
    found.unwrap_or_else(|| panic!("no {before:?} in {text}")).0
}

/// The client addresses in the output of `dev`.
fn client_addresses(text: &str) -> BTreeSet<SocketAddr> {
    let found = text.match_indices("  clients ").map(|(at, mark)| &text[at + mark.len()..]);
    found.filter_map(|rest| rest.split_whitespace().next()?.parse().ok()).collect()
}

/// The greeting of an installed `piccolo` fits 80 by 24. A terminal does not get the `serve` lines.
fn assert_fits_one_screen(output: &str) {
    let greeting = output[output.find("nodes are ready").unwrap()..].lines();
    let rows = greeting.filter(|line| !line.contains(" serve ")).map(|line| {
        let words = line.rsplit_once("piccolo");
        words.map_or(line.len(), |(_, words)| "  piccolo".len() + words.len()).div_ceil(80).max(1)
    });
    assert!(rows.sum::<usize>() < 24, "{output}");
}

/// Every loopback address in a text.
fn addresses(text: &str) -> BTreeSet<SocketAddr> {
    let starts = text.match_indices("127.0.0.1:").map(|(at, _)| &text[at..]);
    let words = starts.map(|rest| {
        let end = rest.find(|c: char| !(c.is_ascii_digit() || c == '.' || c == ':'));
        &rest[..end.unwrap_or(rest.len())]
    });
    words.filter_map(|word| word.trim_end_matches(['.', ':']).parse().ok()).collect()
}

/// The ids of all processes, except zombies, whose environment has the marker for `folder`. All
/// descendants of a process inherit the marker.
fn marked_processes(folder: &Path) -> BTreeSet<u32> {
    let mark = format!("{MARKER_VARIABLE}={}", folder.display());
    let ids = fs::read_dir("/proc").expect("read /proc").flatten().filter_map(|entry| {
        let id: u32 = entry.file_name().to_str()?.parse().ok()?;
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let carries = environment.split(|&byte| byte == 0).any(|item| item == mark.as_bytes());
        carries.then_some(id)
    });
    ids.collect()
}

#[test]
fn addresses_are_found_in_a_text() {
    let found = addresses("a 127.0.0.1:7379, b http://127.0.0.1:7381/ui. c 127.0.0.1:");
    let ports: Vec<u16> = found.iter().map(SocketAddr::port).collect();
    assert_eq!(ports, [7379, 7381]);
}

#[test]
fn marked_processes_are_found() {
    let folder = folder("marked");
    let mut command = Command::new("sleep");
    command.arg("1000").env(MARKER_VARIABLE, &folder);
    let process = Process::start("sleep", command, &folder);
    // The environment appears in `/proc` a moment after the spawn has returned.
    until(HANG_TIMEOUT, "the process is found", || {
        let found = marked_processes(&folder);
        if found == BTreeSet::from([process.pid()]) { Ok(()) } else { Err(format!("{found:?}")) }
    });
    drop(process);
    assert_eq!(marked_processes(&folder), BTreeSet::new());
}
