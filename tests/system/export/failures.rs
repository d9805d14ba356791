//! Exports that must fail, and leave the directory as it was.

use piccolo_client::{Options, SetHow};

use super::*;
use crate::harness::tls::Certificates;

#[test]
#[ignore = "needs redis-server"]
fn what_the_server_cannot_hold_is_an_error_until_it_is_dropped_by_name() {
    let (node, path) = (node(), new_path());
    let how = SetHow { meta: b"text/plain", ..SetHow::default() };
    let native = piccolo_client::Client::connect(&[node.client.to_string()], Options::default());
    _ = native.unwrap().set_with(b"typed", b"v", how).unwrap();
    let mut ours = node.connect();
    ours.call(&["FUNCTION", "LOAD", &(LIBRARY.replace("redis", "server") + "\nlocal a = 7 // 2")]);
    run_lines(&mut ours, "HSETEX h EX 9000 FIELDS 1 f v; XADD s 1 f v; XADD s IDMP p 1 * f v");
    run_lines(&mut ours, "XGROUP CREATE s g 0; XNACK s g FAIL IDS 1 1 FORCE");
    run_lines(&mut node.connect(), "SELECT 16; SET high v");
    let causes =
        ["\"high\" in database 16", "\"typed\"", "field TTLs", "idempotent", "XNACK", "`server`"];
    for (format, named) in [
        ("redis-7.0", [true; 6]),
        ("valkey-9.1", [true, true, false, true, true, false]),
        ("redis-8.8", [true, true, false, false, false, true]),
    ] {
        let output = fails(export(&node, &path, "--format").arg(format), &path, 1, "cannot hold");
        assert_eq!(causes.map(|it| output.contains(it)), named, "{output}");
        assert!(output.contains("Luau's syntax, such as `#!lua name=l` in line 3"), "{output}");
    }
    run_lines(&mut ours, "XCLAIM s g c 0 1");
    let flags = "--databases 17 --drop content-types,field-ttls,idempotent-ids,functions";
    let output = expect(&mut export(&node, &path, flags), 0, "exported 4 keys");
    assert_eq!(output.matches("\ndropped ").count(), 4, "{output}");
    assert_eq!(load("redis-7.0", &path).client.call(&["HGET", "h", "f"]).text(), "v");
    run_lines(&mut ours, &format!("XADD s * f {}", "x".repeat(16378)));
    fails(&mut export(&node, &path, flags), &path, 1, "name the server with --format");
}

#[test]
fn a_failed_write_a_wrong_name_or_a_dead_node_changes_nothing() {
    let (mut node, path) = (node(), new_path());
    expect(&mut export(&node, &path, ""), 0, "exported 0 keys");
    run_lines(&mut node.connect(), "SETRANGE k 2000000 v");
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 100; exec \"$@\"", "sh"]).arg(piccolo());
    fails(limited.args(export(&node, &path, "").get_args()), &path, 1, "File too large");
    for (name, cause) in [
        (path.parent().unwrap(), "not a regular file"),
        (&path.with_file_name("none/dump.rdb"), "No such file"),
        (Path::new("-"), "standard output"),
        (Path::new("redis://:secret@127.0.0.1"), "with --from"),
    ] {
        assert!(!fails(&mut export(&node, name, ""), &path, 2, cause).contains("secret"));
    }
    let backup = new_path();
    run_ok(&mut crate::backup::backup(&backup, node.client));
    fails(&mut export(&node, &backup, ""), &path, 2, "is not an RDB file");
    assert!(fs::read(backup).unwrap().starts_with(b"PICOBACK"));
    node.kill();
    fails(&mut export(&node, &path, ""), &path, 1, "cannot reach");
}

#[test]
fn a_user_with_the_documented_rules_exports_over_tls() {
    let (certificates, path) = (Certificates::new(), new_path());
    let mut node = Node::new("n1", &folder("export")).flags(["--create"]);
    certificates.secure(&mut node);
    node.start();
    node.wait_ready();
    let mut command = Command::new(piccolo());
    command.args(["export", "--from", &format!("rediss://anna:p@{}", node.client)]).arg(&path);
    command.arg("--tls-ca").arg(certificates.folder.join("ca.crt"));
    run_lines(
        &mut node.connect(),
        "SET k v; ACL SETUSER anna on >p +piccolo.backup +function|dump",
    );
    fails(&mut command, &path, 1, "NOPERM");
    run_lines(&mut node.connect(), "ACL SETUSER anna %R~*");
    expect(&mut command, 0, "exported 1 key ");
}

#[track_caller]
pub(super) fn fails(command: &mut Command, path: &Path, code: i32, cause: &str) -> String {
    fs::write(path, "REDIS0010").unwrap();
    let output = expect(command, code, cause);
    assert!(output.ends_with("; no file was written or changed\n"), "{output}");
    assert_eq!(fs::read(path).unwrap(), b"REDIS0010");
    assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    output
}
