//! `piccolo call`, and `piccolo` under the name `redis-cli`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::guide::path_with_programs;
use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::tls::Certificates;
use crate::harness::{HANG_TIMEOUT, Process, ports, until};

/// A standalone node with the Unix socket `s`. In flags and lines, PORT stands for its port.
pub(crate) struct Server {
    pub(crate) process: Process,
    pub(crate) folder: PathBuf,
    port: String,
}

impl Server {
    pub(crate) fn start(folder: &Path, flags: &str) -> Self {
        let port = ports::free().to_string();
        let line = format!(
            "exec piccolo serve --standalone --shards=1 --pin=off --client=127.0.0.1:PORT \
             --members-dir=members-PORT --unixsocket=s {flags}"
        );
        let mut process =
            Process::start("node", shell(&line.replace("PORT", &port), folder), folder);
        until(HANG_TIMEOUT, "the node serves", || {
            assert_eq!(process.exit_status(), None, "{}", process.printed());
            let (status, output) = run(&mut shell("piccolo call -s s DBSIZE", folder));
            if status.success() { Ok(()) } else { Err(output) }
        });
        Self { process, folder: folder.to_owned(), port }
    }

    /// Runs each shell line, and checks its exit code and a part of its output.
    #[track_caller]
    pub(crate) fn check(&self, cases: &[(&str, i32, &str)]) {
        for &(line, code, part) in cases {
            let (status, output) = run(&mut shell(&line.replace("PORT", &self.port), &self.folder));
            let is_expected = status.code() == Some(code) && output.contains(part);
            assert!(is_expected, "{line}: {status}: {output}");
        }
    }

    fn with_links(self) -> Self {
        for name in ["redis-cli", "valkey-cli"] {
            symlink(piccolo(), self.folder.join(name)).unwrap();
        }
        self
    }
}

pub(crate) fn shell(line: &str, folder: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).env("PATH", path_with_programs()).current_dir(folder);
    shell
}

#[test]
fn every_word_after_the_command_is_an_argument() {
    Server::start(&folder("call-words"), "").check(&[
        ("piccolo call -p PORT RPUSH -- -1 --help '' -p -- --config=x", 0, "6"),
        ("piccolo call -p PORT LRANGE -- 0 -1", 0, "-1\n--help\n\n-p\n--\n--config=x\n"),
        (r#"piccolo call -s s ECHO "$(printf '\377')" | od -An -to1"#, 0, "377 012"),
        ("piccolo call -s s --nonsense PING", 2, "unexpected argument"),
        ("piccolo call -h localhost -p PORT PING", 2, "use --address"),
        ("piccolo call -s s RPUSH list -h x", 0, "2"),
    ]);
}

#[test]
fn a_call_fails_without_a_successful_reply() {
    Server::start(&folder("call-failures"), "").check(&[
        ("piccolo call -s s GET", 1, "ERR wrong number of arguments for 'get'"),
        ("piccolo call -s s EVAL \"return {err='LOADING x'}\" 0", 1, "LOADING"),
        ("piccolo call -s missing PING", 1, "cannot connect to missing"),
        ("piccolo call -s s --timeout 0.05 BLPOP list 0", 1, "within the timeout"),
        ("piccolo call -s s SUBSCRIBE news", 2, "only one reply"),
        ("piccolo call --address http://localhost:PORT PING", 2, "invalid address"),
        ("piccolo call -s s -n 99 SET k v", 1, "out of range"),
        ("piccolo call -s s --user nobody SET k v", 1, "WRONGPASS"),
        ("piccolo call -s s DBSIZE", 0, "0"),
    ]);
}

#[test]
fn the_login_comes_from_flags_variables_or_the_url() {
    Server::start(&folder("call-login"), "").check(&[
        ("piccolo call -s s CONFIG SET requirepass p", 0, "OK"),
        ("piccolo call -s s PING", 1, "NOAUTH"),
        ("piccolo call -s s -a p PING", 0, "PONG"),
        ("piccolo call -s s --password p ACL SETUSER ann on '>q' +@all", 0, "OK"),
        ("PICCOLO_CALL_USER=ann PICCOLO_CALL_PASSWORD=q piccolo call -s s ACL WHOAMI", 0, "ann"),
        ("piccolo call --address redis://ann:q@127.0.0.1:PORT/3 CLIENT INFO", 0, " db=3 "),
        ("PICCOLO_REQUIREPASS=p PICCOLO_CALL_PASSWORD= piccolo call -p PORT PING", 0, "PONG"),
        ("PICCOLO_REQUIREPASS=p piccolo call --address localhost:PORT PING", 1, "NOAUTH"),
    ]);
}

#[test]
fn the_health_checks_of_redis_pass_and_other_modes_get_advice() {
    Server::start(&folder("health-checks"), "").with_links().check(&[
        ("./redis-cli -h localhost -p PORT ping | grep -x PONG", 0, "PONG"),
        ("./valkey-cli -s s --raw incr ping", 0, "1\n"),
        ("./redis-cli -s s -a '' ping", 0, "PONG"),
        ("./redis-cli -s s eval \"return {err='LOADING x'}\" 0", 1, "LOADING"),
        ("./redis-cli -s s config set requirepass -p", 0, "OK"),
        ("./redis-cli -s s ping", 0, "NOAUTH"),
        ("./redis-cli -s s -a $UNSET ping", 0, "NOAUTH"),
        ("./redis-cli -s s -e ping", 1, "NOAUTH"),
        ("./redis-cli -s s --no-auth-warning --user default --pass -p -n 1 ping", 0, "PONG"),
        ("./redis-cli -u redis://:-p@127.0.0.1:PORT ping", 0, "PONG"),
        ("REDISCLI_AUTH=-p ./redis-cli -s s ping", 0, "PONG"),
        ("./redis-cli -s missing ping", 1, "cannot connect"),
        ("./redis-cli -s s --scan", 2, "Redis' own redis-cli"),
        ("echo ping | ./redis-cli -s s", 2, "Redis' own redis-cli"),
    ]);
}

#[test]
fn only_redis_cli_accepts_a_certificate_for_another_name() {
    let Certificates { authority, folder, .. } = Certificates::new();
    authority.issue("node", &["cache"]).unwrap().write(&folder, "node").unwrap();
    Server::start(&folder, "--tls-cert=node.crt --tls-key=node.key").with_links().check(&[
        ("piccolo call -p PORT --tls-ca ca.crt PING", 1, "is for cache"),
        ("./redis-cli -p PORT --tls --cacert ca.crt ping", 0, "PONG"),
        ("./redis-cli -p PORT --tls ping", 1, "unknown authority"),
        ("./redis-cli -p PORT --tls --insecure ping", 0, "PONG"),
    ]);
}

#[test]
#[ignore = "needs redis-cli"]
fn replies_are_printed_as_by_redis_cli() {
    let server = Server::start(&folder("call-output"), "").with_links();
    let nested = r#"eval "return {1,{},{{false,'a\'\"\n\1'},{ok='b'}},4,5,6,7,8,9,{-1,''}}" 0"#;
    for command in [nested, "get missing", "keys missing", "ping", "dbsize"] {
        for style in ["", "--no-raw"] {
            let [ours, theirs] = ["./redis-cli", "redis-cli"].map(|program| {
                run_ok(&mut shell(&format!("{program} -s s {style} {command}"), &server.folder))
            });
            assert_eq!(ours, theirs, "{style} {command}");
        }
    }
}
