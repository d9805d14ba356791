//! `piccolo export --backup`, with no running node.

use std::fs::File;

use super::failures::fails;
use super::*;
use crate::backup::backup;
use crate::harness::process::unpack_fixture;

#[test]
#[ignore = "needs Valkey"]
fn valkey_loads_the_released_backups_of_both_formats() {
    for name in ["backup-1", "backup-2"] {
        let (file, path) = (unpack_fixture(name).join("cluster.backup"), new_path());
        let flags = "--format valkey-9.1 --databases 32";
        expect(&mut export_backup(&file, &path, flags), 0, "exported 1 function library");
        let mut valkey = load("valkey-9.1", &path);
        let mut call = |line: &str| valkey.client.call(&line.split(' ').collect::<Vec<_>>());
        for select in ["SELECT 0", "SELECT 31"] {
            call(select);
            let reads = ["GET string", "HGET hash b", "LINDEX list 1", "SPOP set", "ZSCORE zset a"];
            assert_eq!(reads.map(|it| call(it).text()), ["v", "2", "b", "a", "1.5"]);
            let reads = ["PEXPIRETIME string", "XACK stream g 1-1", "FCALL f 0"];
            assert_eq!(reads.map(&mut call), [99_999_999_999_999, 1, 7].map(Reply::Integer));
        }
    }
}

#[test]
#[ignore = "needs Valkey"]
fn valkey_loads_each_state_of_a_recording() {
    let (store, path) = (unpack_fixture("recording-2").join("recording/"), new_path());
    let value_of_k = || load("valkey-9.1", &path).client.call(&["GET", "k"]).text();
    for (time, value) in ["1798773310", "1798773317.733", "1798773323", "latest"].iter().zip(0..) {
        let flags = format!("--until {time}");
        expect(&mut export_backup(&store, &path, &flags), 0, "a snapshot of 2027-01-01T03:15:");
        assert_eq!(value_of_k().parse().unwrap_or(0), value);
    }
    expect(&mut export_backup(&store, &path, ""), 0, "only with --until latest");
    assert_eq!(value_of_k().parse().unwrap_or(0), 0);
}

#[test]
#[ignore = "needs Valkey"]
fn a_backup_on_standard_input_gives_valkey_every_key() {
    let (node, file, path) = (node(), new_backup_path(), new_path());
    fill(&mut node.connect(), 600);
    run_ok(&mut backup(&file, node.client));
    let mut command = export_backup(Path::new("-"), &path, "--format valkey-9.1");
    assert!(command.stdin(File::open(file).unwrap()).status().unwrap().success());
    assert_same_keys(&mut node.connect(), &mut load("valkey-9.1", &path).client);
}

#[test]
fn keys_that_have_expired_since_the_backup_are_counted_and_left_out() {
    let (node, file, path) = (node(), new_backup_path(), new_path());
    let mut ours = node.connect();
    run_lines(&mut ours, "SET k v PX 3000; HSETEX h PX 3000 FIELDS 1 f v");
    let output = run_ok(&mut backup(&file, node.client));
    until(HANG_TIMEOUT, "the keys expire", || match ours.call(&["EXISTS", "k", "h"]) {
        Reply::Integer(0) => Ok(()),
        count => Err(format!("{count:?}")),
    });
    let exported = expect(&mut export_backup(&file, &path, ""), 0, "exported 0 keys");
    // On a stalled machine, the keys expire before the backup.
    if output.contains("backed up 2 keys") {
        assert!(exported.contains("skipped 2 expired keys"), "{exported}");
        assert!(exported.contains("warning: every key to export has expired"), "{exported}");
    }
}

#[test]
fn a_deferred_ttl_is_exported_only_with_its_flag() {
    let (node, file, path) = (node(), new_backup_path(), new_path());
    run_lines(&mut node.connect(), "SET k v PXAT 150000000000000");
    run_ok(backup(&file, node.client).arg("--allow-deferred-ttls"));
    fails(&mut export_backup(&file, &path, ""), &path, 1, "add --allow-deferred-ttls");
    expect(&mut export_backup(&file, &path, "--allow-deferred-ttls"), 0, "exported 1 key ");
}

#[test]
fn a_damaged_or_unsuitable_backup_changes_nothing() {
    let (file, path) = (unpack_fixture("backup-2").join("cluster.backup"), new_path());
    let store = unpack_fixture("recording-2").join("recording/");
    for (location, flags, code, cause) in [
        (&file, "", 1, "in a database that it lacks"),
        (&file, "--until latest", 2, "--until needs a directory"),
        (&file.with_extension("none"), "", 2, "No such file"),
        (&path, "", 1, "is an RDB file"),
        (&store, "--until 1798773000", 1, "2027-01-01T03:15:07"),
    ] {
        fails(&mut export_backup(location, &path, flags), &path, code, cause);
    }
    let mut bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    fails(&mut export_backup(&file, &path, "--databases 32"), &path, 1, "is truncated");
    bytes[30] ^= 1;
    fs::write(&file, bytes).unwrap();
    fails(&mut export_backup(&file, &path, "--databases 32"), &path, 1, "is damaged");
}

#[test]
fn the_flags_of_a_backup_exclude_a_running_cluster() {
    let (node, path) = (node(), new_path());
    expect(&mut export(&node, &path, "--backup shop.backup"), 2, "cannot be used with");
    expect(&mut export(&node, &path, "--until latest"), 2, "--until");
    assert!(!path.exists());
}

fn new_backup_path() -> PathBuf {
    folder("export-backup").join("cluster.backup")
}

fn export_backup(location: &Path, path: &Path, flags: &str) -> Command {
    let mut command = Command::new(piccolo());
    command.arg("export").arg(path).arg("--backup").arg(location).args(flags.split_whitespace());
    command
}
