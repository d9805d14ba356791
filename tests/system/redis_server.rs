//! `piccolo redis-server`: a real process with Redis' configuration.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;

use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::{Client, HANG_TIMEOUT, Process, Reply, ports, until};

const READY: &str = "Ready to accept connections";

/// A directory with the link `redis-server`, and a port.
struct Server {
    folder: PathBuf,
    port: u16,
}

impl Server {
    fn new(test: &str) -> Self {
        let folder = folder(test);
        std::os::unix::fs::symlink(piccolo(), folder.join("redis-server")).unwrap();
        Self { folder, port: ports::free() }
    }

    fn command(&self, directives: &str) -> Command {
        fs::write(self.folder.join("redis.conf"), directives).unwrap();
        let mut command = Command::new(self.folder.join("redis-server"));
        command.args(["redis.conf", "--bind", "127.0.0.1", &format!("--port {}", self.port)]);
        command.current_dir(&self.folder);
        command
    }

    fn connect(&self) -> Client {
        Client::connect(([127, 0, 0, 1], self.port).into())
    }

    /// Runs the server for the duration of `check`.
    fn with(&self, name: &str, directives: &str, check: impl FnOnce(&mut Client)) {
        let mut process = Process::start(name, self.command(directives), &self.folder);
        process.wait_for_output(READY);
        check(&mut self.connect());
        process.signal("TERM");
        assert!(process.wait(HANG_TIMEOUT).success(), "{}", process.printed());
    }
}

/// Stops a daemon, even if the test fails.
struct Daemon(Client);

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.try_call(&["SHUTDOWN"]));
    }
}

fn setting(client: &mut Client, name: &str) -> String {
    let Reply::Array(pair) = client.call(&["CONFIG", "GET", name]) else { panic!("{name}") };
    pair[1].text()
}

#[test]
fn of_the_stored_settings_only_read_only_survives_a_restart() {
    let server = Server::new("redis-server-stored");
    server.with("first", "", |client| {
        let change = ["CONFIG", "SET", "read-only", "yes", "local-reads", "yes"];
        assert_eq!(client.call(&change), Reply::ok());
        assert!(matches!(client.call(&["PICCOLO.BACKUP", "GET", "READ-ONLY"]), Reply::Integer(_)));
        assert_eq!(client.call(&["CONFIG", "REWRITE"]), Reply::ok());
        assert!(
            !fs::read_to_string(server.folder.join("redis.conf")).unwrap().contains("read-only")
        );
    });
    server.with("second", "", |client| {
        assert!(client.call(&["SET", "k", "v"]).error().unwrap().starts_with("READONLY"));
        assert_eq!(setting(client, "local-reads"), "no");
        assert_eq!(client.call(&["CONFIG", "SET", "read-only", "no"]), Reply::ok());
    });
    server.with("third", "", |client| assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok()));
}

#[test]
fn a_restart_keeps_the_keys_and_follows_the_edited_file() {
    let server = Server::new("redis-server-restart");
    server.with("first", "user old on >p +@all\nrename-command KEYS ''", |client| {
        assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
        assert!(client.call(&["KEYS", "*"]).error().unwrap().starts_with("ERR unknown"));
        assert_eq!(client.call(&["CONFIG", "SET", "notify-keyspace-events", "Kg"]), Reply::ok());
        assert_eq!(client.call(&["AUTH", "old", "p"]), Reply::ok());
    });
    let edited = "requirepass new\nnotify-keyspace-events Ex\nslowlog-max-len 7";
    server.with("second", edited, |client| {
        assert!(client.call(&["AUTH", "old", "p"]).error().is_some());
        assert_eq!(client.call(&["AUTH", "new"]), Reply::ok());
        assert_eq!(client.call(&["KEYS", "*"]), Reply::Array(vec![Reply::bulk(b"k")]));
        assert_eq!(setting(client, "notify-keyspace-events"), "xE");
        assert_eq!(setting(client, "slowlog-max-len"), "7");
    });
}

#[test]
fn acl_save_writes_the_password_as_redis_does() {
    let server = Server::new("redis-server-acl-save");
    let file = server.folder.join("users.acl");
    fs::write(&file, "").unwrap();
    server.with("first", "aclfile users.acl", |client| {
        for (password, rule) in [("", " nopass "), ("saved", " #")] {
            assert_eq!(client.call(&["CONFIG", "SET", "requirepass", password]), Reply::ok());
            assert_eq!(client.call(&["ACL", "SAVE"]), Reply::ok());
            let text = fs::read_to_string(&file).unwrap();
            assert!(text.contains(rule) && !text.contains("requirepass"), "{text}");
        }
    });
    server.with("second", "aclfile users.acl", |client| {
        assert!(client.call(&["GET", "k"]).error().unwrap().starts_with("NOAUTH"));
        assert_eq!(client.call(&["AUTH", "saved"]), Reply::ok());
    });
}

#[test]
fn the_location_of_keys_is_needed_only_at_the_first_start() {
    let server = Server::new("redis-server-spread");
    for (name, directives) in [("first", "piccolo-single-slot-databases none"), ("second", "")] {
        server.with(name, directives, |client| {
            assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
            assert_eq!(setting(client, "single-slot-databases"), "none");
        });
    }
}

#[test]
fn no_command_reaches_a_database_beyond_the_configured_number() {
    let server = Server::new("redis-server-databases");
    for (directives, count) in [("databases 2", 2), ("", 16), ("databases 20", 20)] {
        server.with(&format!("with-{count}"), directives, |client| {
            assert_eq!(setting(client, "databases"), count.to_string());
            assert_eq!(client.call(&["SELECT", &(count - 1).to_string()]), Reply::ok());
            assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
            let script = "EVAL redis.call('SELECT',ARGV[1]) 0";
            for start in ["SELECT", "MOVE k", "COPY k other DB", script] {
                let line = format!("{start} {count}");
                let reply = client.call(&line.split(' ').collect::<Vec<_>>());
                let error = reply.error().unwrap_or_default();
                assert!(error.contains("DB index is out of range"), "{line}: {reply:?}");
            }
        });
    }
}

#[test]
fn keys_in_an_excluded_database_prevent_the_start() {
    let server = Server::new("redis-server-excluded");
    // One string in database 5, and no checksum.
    let dump = b"REDIS0009\xfe\x05\0\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    fs::write(server.folder.join("dump.rdb"), dump).unwrap();
    for (source, command) in [("rdb", "EXISTS"), ("wal", "DEL")] {
        let (status, text) = run(&mut server.command("databases 5"));
        assert!(!status.success() && !text.contains(READY), "{source}: {text}");
        assert!(text.contains("keys in database 5") && text.contains("to 6 or more"), "{text}");
        server.with(source, "databases 6", |client| {
            assert_eq!(client.call(&["SELECT", "5"]), Reply::ok());
            assert_eq!(client.call(&[command, "k"]), Reply::Integer(1));
        });
    }
    server.with("emptied", "databases 5", |client| assert_eq!(setting(client, "databases"), "5"));
}

#[test]
fn an_import_selects_only_the_databases_that_each_side_has() {
    let [source, target] = ["redis-server-source", "redis-server-target"].map(Server::new);
    let [from, to] = [&source, &target].map(|it| format!("redis://127.0.0.1:{}", it.port));
    source.with("source", "", |client| {
        assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
        target.with("target", "databases 2\nrename-command CONFIG ''", |client| {
            for mode in [None, Some("--verify"), Some("--restore-ttls")] {
                run_ok(Command::new(piccolo()).args(["import", &from, "--to", &to]).args(mode));
            }
            assert_eq!(client.call(&["GET", "k"]).text(), "v");
        });
    });
}

#[test]
fn info_reports_the_latest_save_with_and_without_persistence() {
    let server = Server::new("redis-server-info");
    let report = |client: &mut Client| {
        let info = client.call(&["INFO", "persistence"]).text();
        ["rdb_saves:", "rdb_last_bgsave_status:", "rdb_last_bgsave_time_sec:"]
            .map(|name| info.lines().find_map(|it| it.strip_prefix(name)).expect(name).to_owned())
    };
    server.with("off", "save ''\ndbfilename ''", |client| {
        assert_eq!(report(client), ["0", "ok", "-1"]);
        assert!(client.call(&["BGSAVE"]).error().is_some());
        assert_eq!(report(client), ["0", "err", "-1"]);
    });
    server.with("on", "", |client| {
        assert_eq!(client.call(&["SAVE"]), Reply::ok());
        let [saves, status, seconds] = report(client);
        assert_eq!([saves, status], ["1", "ok"]);
        assert!(seconds.parse::<u64>().is_ok(), "{seconds}");
    });
}

#[test]
fn config_needs_and_recommends_no_admin_port() {
    let server = Server::new("redis-server-config");
    server.with("first", "", |client| {
        assert_eq!(client.call(&["CONFIG", "SET", "loglevel", "debug"]), Reply::ok());
        assert_eq!(setting(client, "loglevel"), "debug");
        let reply = client.call(&["CONFIG", "SET", "replicas", "2"]);
        assert!(reply.error().is_some_and(|it| !it.contains("piccolo config")), "{reply:?}");
    });
    server.with("second", "", |client| assert_eq!(setting(client, "loglevel"), "notice"));
}

#[test]
fn a_daemon_serves_once_its_parent_exits_and_a_second_one_fails() {
    let server = Server::new("redis-server-daemon");
    let mut command = server.command("daemonize yes\npidfile pid\nlogfile log");
    let read = |name| fs::read_to_string(server.folder.join(name)).unwrap_or_default();
    run_ok(&mut command);
    let mut daemon = Daemon(server.connect());
    assert_eq!(daemon.0.call(&["SET", "k", "v"]), Reply::ok());
    let (status, text) = run(&mut command);
    assert!(status.code() == Some(1) && text.contains("Address already in use"), "{text}");
    let info = daemon.0.call(&["INFO", "server"]).text();
    assert!(info.contains(&format!("process_id:{}\r", read("pid").trim())), "{info}");
    fs::remove_file(server.folder.join("log")).unwrap();
    drop(daemon);
    until(HANG_TIMEOUT, "a new log file and no pid file", || {
        (read("pid").is_empty() && !read("log").is_empty()).then_some(()).ok_or_else(|| read("log"))
    });
}

#[test]
fn the_process_list_has_the_name_of_the_link_and_no_password() {
    let server = Server::new("redis-server-title");
    let mut command = server.command("daemonize yes\npidfile pid");
    run_ok(command.args(["--requirepass", "hunter2", "--user a on >hunter2"]));
    let mut daemon = Daemon(server.connect());
    assert_eq!(daemon.0.call(&["AUTH", "hunter2"]), Reply::ok());
    let pid = fs::read_to_string(server.folder.join("pid")).unwrap();
    let [name, line] = ["comm=", "args="]
        .map(|column| run_ok(Command::new("ps").args(["-ww", "-o", column, "-p", pid.trim()])));
    assert!(name.trim().ends_with("redis-server"), "{name}");
    assert!(line.contains("redis.conf --bind") && !line.contains("hunter2"), "{line}");
}

#[test]
fn under_systemd_the_server_stays_in_the_foreground_and_reports_each_step() {
    let server = Server::new("redis-server-systemd");
    // The folder's path may be too long for a socket.
    let path = std::env::temp_dir().join(format!("piccolo-notify-{}", std::process::id()));
    let (systemd, mut message) = (UnixDatagram::bind(&path).unwrap(), [0; 100]);
    systemd.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let mut command = server.command("daemonize yes\nsupervised auto");
    command.env("NOTIFY_SOCKET", &path);
    let process = Process::start("server", command, &server.folder);
    let mut next = || {
        let bytes = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..bytes]).into_owned()
    };
    assert_eq!(next(), "STATUS=Loading the dataset\n");
    assert!(next().ends_with("\nREADY=1\n"));
    let info = Daemon(server.connect()).0.call(&["INFO", "server"]).text();
    assert!(info.contains(&format!("process_id:{}\r", process.pid())), "{info}");
    assert!(next().ends_with("\nSTOPPING=1\n"));
    fs::remove_file(path).unwrap();
}

#[test]
fn includes_apply_in_order_and_serve_accepts_the_printed_file() {
    let server = Server::new("redis-server-print");
    for (name, text) in [("1.part", "timeout 1\nmaxclients 5"), ("2.part", "timeout 2")] {
        fs::write(server.folder.join(name), text).unwrap();
    }
    let printed = run_ok(server.command("include *.part\ninclude none/*").arg("--print-config"));
    assert!(printed.contains("\nclients-max = 5\ntimeout = 2\n"), "{printed}");
    let file = server.folder.join("piccolo.toml");
    fs::write(&file, &printed).unwrap();
    let again =
        run_ok(Command::new(piccolo()).args(["serve", "--print-config", "--config"]).arg(file));
    assert!(printed.starts_with(&again), "{printed}\n{again}");
}

#[test]
fn the_printed_file_hides_the_password_and_is_refused_without_it() {
    let server = Server::new("redis-server-print-password");
    let printed = run_ok(server.command("requirepass hunter2").arg("--print-config"));
    assert!(!printed.contains("hunter2"), "{printed}");
    fs::write(server.folder.join("piccolo.toml"), printed).unwrap();
    let mut serve = Command::new(piccolo());
    serve.args(["serve", "--print-config", "--config=piccolo.toml"]).current_dir(&server.folder);
    let (status, text) = run(&mut serve);
    assert!(!status.success() && text.contains("holds the password"), "{text}");
    fs::write(server.folder.join("password"), "hunter2").unwrap();
    run_ok(&mut serve);
}

#[test]
fn a_missing_file_or_a_cycle_exits_with_1_and_names_the_line() {
    let server = Server::new("redis-server-refused");
    for directive in ["include redis.conf", "include none", "dir none"] {
        let (status, text) = run(&mut server.command(directive));
        assert!(status.code() == Some(1) && text.contains("redis.conf line 1: "), "{text}");
    }
}

#[test]
fn serve_points_from_redis_options_and_files_to_their_replacement() {
    let folder = folder("redis-server-hints");
    fs::write(folder.join("r.conf"), "port 1").unwrap();
    for (words, hint) in [
        ("--bind ::1", "use --client ADDR"),
        ("--daemonize yes", "`piccolo redis-server`"),
        ("--config r.conf", "`piccolo redis-server r.conf`"),
        ("r.conf", "`piccolo redis-server r.conf`"),
    ] {
        let mut serve = Command::new(piccolo());
        let (status, text) = run(serve.arg("serve").args(words.split(' ')).current_dir(&folder));
        assert!(status.code() == Some(2) && text.contains(hint), "{text}");
    }
}
