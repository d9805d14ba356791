//! Piccolo's own tools over TLS, and the audit log of the admin port.

use std::fs;
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::collections::models::call_line;
use crate::harness::process::{folder, loadgen, piccolo, run};
use crate::harness::tls::{Certificates, connect_with};
use crate::harness::{HANG_TIMEOUT, Node, until};

/// The files of a client, in the folder of a [`TlsNode`].
const FILES: &str = "--tls-ca=ca.crt --tls-cert=client.crt --tls-key=client.key";

/// A node that requires TLS, a client certificate and the user `ann`. Its certificate is for
/// `localhost` only, while it advertises an IP address.
struct TlsNode {
    node: Node,
    folder: PathBuf,
}

impl TlsNode {
    fn start(name: &str) -> Self {
        let certificates = Certificates::new();
        let Certificates { authority, folder, .. } = &certificates;
        authority.issue("node", &["localhost"]).unwrap().write(folder, "node").unwrap();
        let mut node = Node::new(name, folder).flags(["--create", "--tls-auth-clients=yes"]);
        certificates.add_flags(&mut node);
        connect_with(&node, &certificates.client(Some("client")));
        node.start();
        node.wait_ready();
        let mut client = node.connect();
        for line in ["ACL SETUSER ann on >secret ~* +@all", "ACL SETUSER default off"] {
            assert_eq!(call_line(&mut client, line).error(), None);
        }
        Self { node, folder: certificates.folder }
    }

    /// The output, if the exit code is `code`. ADMIN, CLIENT and CLUSTER stand for the ports.
    fn run(&self, program: &Path, line: &str, code: i32) -> Result<String, String> {
        let line = line
            .replace("ADMIN", &self.node.admin.0.port().to_string())
            .replace("CLIENT", &self.node.client.port().to_string())
            .replace("CLUSTER", &self.node.cluster_client.port().to_string());
        let (status, output) =
            run(Command::new(program).args(line.split(' ')).current_dir(&self.folder));
        if status.code() == Some(code) { Ok(output) } else { Err(format!("{line}: {output}")) }
    }

    #[track_caller]
    fn assert_one_line(&self, program: &Path, line: &str, code: i32, cause: &str) {
        let output = self.run(program, line, code).unwrap();
        assert!(output.lines().count() == 1 && output.contains(cause), "{line}: {output}");
    }
}

#[test]
fn admin_commands_work_over_tls_or_name_the_cause() {
    let node = TlsNode::start("security-admin");
    for command in
        ["members", "ring", "locate k", "moves pause --admin-user=ann --requirepass=secret"]
    {
        let line = format!("{command} --admin=https://localhost:ADMIN/ {FILES}");
        node.run(&piccolo(), &line, 0).unwrap();
    }
    for (flags, code, cause) in [
        ("localhost:ADMIN", 1, "use https://"),
        ("https://localhost:ADMIN", 1, "unknown authority"),
        ("127.0.0.1:ADMIN --tls-ca=ca.crt", 1, "is for localhost, not for 127.0.0.1"),
        ("localhost:ADMIN --tls-ca=ca.crt", 1, "client certificate"),
        ("localhost:ADMIN --tls-ca=missing", 2, "cannot read the file"),
    ] {
        node.assert_one_line(&piccolo(), &format!("status --admin={flags}"), code, cause);
    }
}

#[test]
fn loadgen_works_over_tls_or_names_the_cause() {
    let node = TlsNode::start("security-loadgen");
    // Values of several TLS records, and more in flight than rustls buffers.
    let load = "--user=ann -asecret -c2 -P4 --keys=8 --value-size=40000";
    for target in [
        "rediss://localhost:CLIENT",
        "rediss+cluster://localhost:CLUSTER",
        "capnps://localhost:CLIENT",
    ] {
        node.run(&loadgen(), &format!("run {target} {FILES} {load} -n50 --ratio=get=1,set=1"), 0)
            .unwrap();
    }
    let verify = format!("verify capnps://localhost:CLIENT {FILES} {load} --duration=200ms");
    // On a busy machine, the time may be over before the first write.
    until(HANG_TIMEOUT, "verify succeeds", || node.run(&loadgen(), &verify, 0));
    for (line, code, cause) in [
        ("localhost:CLIENT --tls", 1, "unknown authority"),
        ("verify rediss://127.0.0.1:CLIENT --tls-ca=ca.crt", 1, "not for 127.0.0.1"),
        ("localhost:CLIENT --tls-ca=ca.crt", 2, "no target uses TLS"),
        ("verify localhost:CLIENT rediss://localhost:CLIENT", 2, "one protocol"),
    ] {
        node.assert_one_line(&loadgen(), line, code, cause);
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn an_import_between_two_authorities_works_or_names_the_cause() {
    let [source, target] = ["security-source", "security-target"].map(TlsNode::start);
    source
        .run(&loadgen(), &format!("load rediss://ann:secret@localhost:CLIENT -c1 -r20 {FILES}"), 0)
        .unwrap();
    std::os::unix::fs::symlink(&source.folder, target.folder.join("old")).unwrap();
    let source_files = FILES.replace("--", "--source-").replace('=', "=old/");
    let import =
        format!("import rediss://ann:secret@localhost:{}", source.node.cluster_client.port());
    let line = format!("{import} {source_files} --to=ann:secret@localhost:CLIENT {FILES}");
    assert!(target.run(&piccolo(), &line, 0).unwrap().contains("imported 20 keys"));
    let line = format!("{import} {source_files} --to=redis://ann:secret@localhost:CLIENT");
    assert!(target.run(&piccolo(), &line, 2).unwrap().ends_with("requires TLS: write rediss://\n"));
    for (line, code, cause) in [
        (format!("{import} --to=rediss://localhost:CLIENT {FILES}"), 1, "unknown authority"),
        (format!("{import} --to=localhost:CLIENT --tls-ca=old/ca.crt"), 2, "needs a scheme"),
        (
            format!("{import} --to=redis://localhost:CLIENT --tls-ca=old/ca.crt"),
            1,
            "client certificate",
        ),
        (format!("{import} --to=localhost:CLIENT --tls-ca=missing"), 2, "cannot read the file"),
        (format!("import - --to=redis://localhost:CLIENT {FILES}"), 2, "write rediss://"),
        (format!("import - --to=localhost:CLIENT {source_files}"), 2, "a source with rediss://"),
    ] {
        target.assert_one_line(&piccolo(), &line, code, cause);
    }
}

#[test]
fn the_admin_port_audits_changes_and_accounts_for_every_wrong_token() {
    const TOKEN: &str = "secret-0123456789abcdef";
    const GUESSES: usize = 30;
    let file = folder("security-token").join("token");
    fs::write(&file, TOKEN).unwrap();
    let flags =
        ["--admin-token", file.to_str().unwrap(), "--admin-open-probes", "--log-format=json"];
    let node = Node::start_single("security-audit", &flags);
    let post = |path, token| {
        let mut stream = TcpStream::connect(node.admin.0).unwrap();
        write!(stream, "POST {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
        read_to_string(stream).unwrap().split(' ').nth(1).unwrap().parse::<u16>().unwrap()
    };
    (0..GUESSES).for_each(|_| assert_eq!(post("/v1/node/leave?token=secret", "secret-guess"), 401));
    assert_eq!([post("/v1/node/leave", TOKEN), post("/v1/cluster/moves/pause", TOKEN)], [409, 202]);
    let records = |event: &str| -> Vec<Value> {
        let log = node.complete_log();
        assert!(!log.contains("secret"), "{log}");
        let records = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        records.filter(|record| record["event"] == event).collect()
    };
    let [pause] = &records("moves-pause")[..] else { panic!("{}", node.complete_log()) };
    assert_eq!(pause["user"], "admin-token");
    assert!(pause["client"].as_str().unwrap().starts_with("127."), "{pause}");
    assert_eq!(records("admin-denied")[0]["detail"], "409: POST /v1/node/leave");
    until(HANG_TIMEOUT, "every guess is recorded or counted", || {
        let count =
            |record: Value| record["detail"].as_str()?.split(' ').next()?.parse::<usize>().ok();
        let suppressed: usize = records("suppressed").into_iter().filter_map(count).sum();
        let total = records("admin-auth-failed").len() + suppressed;
        (total == GUESSES).then_some(()).ok_or(total.to_string())
    });
}

#[test]
fn commands_reach_a_secured_node_by_its_file_also_after_its_token_is_reloaded() {
    let certificates = Certificates::new();
    let folder = &certificates.folder;
    let token = folder.join("admin.token");
    let mut node = Node::new("a", folder).flags(["--create", "--tls-auth-clients=yes"]);
    node.add_flags(["--admin-open-probes", "--admin-token", token.to_str().unwrap()]);
    for name in ["admin.token", "old.token"] {
        fs::write(folder.join(name), "the-first-admin-token\n").unwrap();
    }
    certificates.secure(&mut node);
    fs::write(folder.join("a.toml"), run(node.command().arg("--print-config")).1).unwrap();
    node.start();
    node.wait_ready();
    let check = |line: &str, is_served: bool| {
        let (status, output) =
            run(Command::new(piccolo()).args(line.split(' ')).current_dir(folder));
        assert_eq!(status.success(), is_served, "{line}: {output}");
        assert_eq!(output.contains("wrong token"), !is_served, "{line}: {output}");
    };
    for command in ["status", "members", "ring", "locate k", "moves"] {
        check(&format!("{command} --config a.toml"), true);
    }
    let with_old_token = "members --config=a.toml --admin-token old.token";
    fs::write(&token, "short").unwrap();
    node.reload_key_file("the admin token is unchanged");
    check(with_old_token, true);
    fs::write(&token, "the-second-admin-token\n").unwrap();
    node.reload_key_file("reloaded the admin token");
    check(with_old_token, false);
    check("members --config a.toml", true);
}
