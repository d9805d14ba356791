//! The directory of a node that has neither `--data-dir` nor `--members-dir`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use piccolo_schema::release::Release;

use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::{Admin, Client, Cluster, HANG_TIMEOUT, Node, Process, Reply, ports, until};

/// A node that gets only its addresses from the test, unlike the harness's `Node`.
struct Server {
    folder: PathBuf,
    addresses: [SocketAddr; 4],
}

impl Server {
    fn new(folder: &Path) -> Self {
        let addresses = [(); 4].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free())));
        Self { folder: folder.to_owned(), addresses }
    }

    fn directory_name(&self) -> String {
        format!("piccolo-{}", self.addresses[2].port())
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = Command::new(piccolo());
        command.args(["serve", "--shards=1", "--pin=off"]).args(flags);
        if !flags.iter().any(|it| it.starts_with("--join")) {
            command.arg("--create");
        }
        for (flag, at) in ["client", "cluster-client", "peer", "admin"].iter().zip(self.addresses) {
            command.arg(format!("--{flag}={at}"));
        }
        command.current_dir(&self.folder);
        command
    }

    fn start(&self, command: Command) -> (Process, Client) {
        let mut process = Process::start("node", command, &self.folder);
        until(HANG_TIMEOUT, "the node is ready", || {
            assert_eq!(process.exit_status(), None, "{}", process.printed());
            Admin(self.addresses[3]).ready()
        });
        (process, Client::connect(self.addresses[0]))
    }

    /// Runs one command between a start and a clean stop.
    fn call(&self, flags: &[&str], words: &[&str]) -> Reply {
        let (mut process, mut client) = self.start(self.command(flags));
        let reply = client.call_retrying(words);
        process.signal("TERM");
        assert!(process.wait(HANG_TIMEOUT).success(), "{}", process.printed());
        reply
    }
}

#[track_caller]
fn assert_refused_with_both_flags(command: &mut Command, cause: &str) {
    let (status, text) = run(command);
    let has_all = [cause, "default directory", "--data-dir", "--members-dir"];
    assert!(status.code() == Some(2) && has_all.iter().all(|it| text.contains(it)), "{text}");
}

#[test]
fn two_nodes_in_one_working_directory_keep_their_own_keys_through_a_restart() {
    let folder = folder("default-directory");
    let servers = [("1", Server::new(&folder)), ("2", Server::new(&folder))];
    for (value, server) in &servers {
        assert_eq!(server.call(&[], &["SET", "k", value]), Reply::ok());
    }
    for (value, server) in &servers {
        assert!(folder.join(server.directory_name()).is_dir());
        assert_eq!(server.call(&["--sync=always"], &["GET", "k"]).text(), *value);
    }
}

#[test]
fn a_standalone_node_keeps_its_keys_when_it_creates_a_cluster() {
    let server = Server::new(&folder("default-directory-standalone"));
    let mut command = Command::new(piccolo());
    command.args(["serve", "--standalone", "--shards=1", "--pin=off"]).current_dir(&server.folder);
    command.arg(format!("--client={}", server.addresses[0]));
    command.arg(format!("--admin={}", server.addresses[3]));
    let (mut process, mut client) = server.start(command);
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    process.signal("TERM");
    assert!(process.wait(HANG_TIMEOUT).success(), "{}", process.printed());
    let join = format!("--join={}", server.addresses[2]);
    let printed = run_ok(&mut server.command(&[&join, "--print-config"]));
    assert!(printed.contains(&server.directory_name()), "{printed}");
    assert_eq!(server.call(&[], &["GET", "k"]).text(), "v");
    assert_eq!(server.call(&[&join], &["GET", "k"]).text(), "v");
}

#[test]
fn a_leftover_cluster_of_one_node_does_not_override_join() {
    let server = Server::new(&folder("default-directory-leftover"));
    assert_eq!(server.call(&[], &["SET", "k", "v"]), Reply::ok());
    let seed = Node::start_single("default-directory-seed", &[]);
    let command = server.command(&[&format!("--join={}", seed.peer)]);
    let mut process = Process::start("joining", command, &server.folder);
    let (status, text) = (process.wait(HANG_TIMEOUT), process.printed());
    let advice = format!("{}, whose cluster has only this node", server.directory_name());
    assert!(status.code() == Some(2) && text.contains(&advice), "{text}");
    assert_eq!(server.call(&[], &["GET", "k"]).text(), "v");
}

#[test]
#[ignore = "needs an optimized build"]
fn a_member_that_has_founded_a_second_cluster_returns_with_join() {
    let mut cluster = Cluster::start("default-directory-second", 3, &["--shards=1"]);
    let join = format!("--join={}", cluster.nodes[1].peer);
    let first = &mut cluster.nodes[0];
    assert_eq!(first.connect().call(&["SET", "k", "v"]), Reply::ok());
    first.kill();
    let addresses = [first.client, first.cluster_client, first.peer, first.admin.0];
    let server = Server { folder: cluster.folder.clone(), addresses };
    let mut second = Process::start("second", server.command(&["--name=a"]), &server.folder);
    let (status, text) = (second.wait(HANG_TIMEOUT), second.printed());
    assert!(status.code() == Some(2) && text.contains(".abandoned-"), "{text}");
    let (_process, mut client) = server.start(server.command(&["--name=a", &join]));
    assert_eq!(client.call_retrying(&["GET", "k"]).text(), "v");
}

#[test]
fn a_cache_keeps_its_users_but_no_keys() {
    let server = Server::new(&folder("default-directory-cache"));
    assert_eq!(server.call(&["--cache"], &["ACL", "SETUSER", "anna"]), Reply::ok());
    assert_eq!(server.call(&["--cache"], &["SET", "k", "v"]), Reply::ok());
    assert_eq!(server.call(&["--cache"], &["EXISTS", "k"]), Reply::Integer(0));
    assert_eq!(server.call(&["--cache"], &["ACL", "DELUSER", "anna"]), Reply::Integer(1));
}

#[test]
fn compatible_with_creates_no_directory_but_ignores_none_that_exists() {
    let server = Server::new(&folder("default-directory-compatible"));
    let flag = format!("--compatible-with={}", Release::ALL.last().unwrap());
    let (flags, path) = ([flag.as_str()], server.folder.join(server.directory_name()));
    assert_eq!(server.call(&flags, &["SET", "k", "v"]), Reply::ok());
    assert!(!path.exists());
    fs::create_dir(path).unwrap();
    assert_eq!(server.call(&flags, &["SET", "k", "v"]), Reply::ok());
    assert_eq!(server.call(&flags, &["GET", "k"]).text(), "v");
}

#[test]
fn a_directory_that_cannot_be_created_is_a_usage_error() {
    let server = Server::new(&folder("default-directory-unusable"));
    let name = server.directory_name();
    fs::write(server.folder.join(&name), "").unwrap();
    assert_refused_with_both_flags(&mut server.command(&[]), &name);
    // Not even root can write there.
    #[cfg(target_os = "linux")]
    assert_refused_with_both_flags(server.command(&[]).current_dir("/proc"), "/proc/piccolo-");
}

#[test]
fn the_directory_of_another_node_is_refused() {
    let server = Server::new(&folder("default-directory-other"));
    assert_eq!(server.call(&["--name=a"], &["SET", "k", "v"]), Reply::ok());
    assert_refused_with_both_flags(&mut server.command(&["--name=b"]), "belongs to the node a");
    assert_refused_with_both_flags(&mut server.command(&["--name=a", "--cache"]), "holds keys");
}

#[test]
fn only_a_node_that_starts_in_the_root_uses_the_state_directory_of_its_service() {
    let server = Server::new(&folder("default-directory-service"));
    for (directory, parent) in [(Path::new("/"), "/state/"), (server.folder.as_path(), "")] {
        let mut command = server.command(&["--print-config"]);
        let printed =
            run_ok(command.current_dir(directory).env("STATE_DIRECTORY", "/state:/other"));
        let line = format!("data-dir = \"{parent}{}\"", server.directory_name());
        assert!(printed.contains(&line), "{printed}");
    }
    assert_eq!(fs::read_dir(&server.folder).unwrap().count(), 0);
}

#[test]
fn the_printed_file_of_a_redis_without_persistence_keeps_the_keys_off_the_disk() {
    let mut command = Command::new(piccolo());
    command.args(["redis-server", "--save", "", "--print-config"]);
    let printed = run_ok(command.current_dir(folder("default-directory-redis")));
    assert!(printed.contains("\nmembers-dir = ") && !printed.contains("\ndata-dir"), "{printed}");
}
