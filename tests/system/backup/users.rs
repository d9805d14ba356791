//! Users and settings in a backup.

use super::{backup, call, restore};
use crate::harness::dataset::run_lines;
use crate::harness::process::{folder, run, run_ok};
use crate::harness::{Node, Reply};

#[test]
fn users_and_settings_are_restored_only_on_request_and_the_target_keeps_its_password() {
    let [source, target] = [(); 2].map(|()| Node::start_single("backup-acl", &["--shards", "1"]));
    let (file, mut old, mut new) =
        (folder("backup-acl").join("file"), source.connect(), target.connect());
    run_lines(
        &mut old,
        "CONFIG SET requirepass old; CONFIG SET maxmemory 50mb maxmemory-policy allkeys-lru; \
         ACL SETUSER admin on >a ~* +@all; ACL SETUSER app on >p ~a* +get (%R~b* +strlen); \
         ACL SETUSER default -keys",
    );
    run_ok(&mut backup(&file, format!("redis://:old@{}", source.client)));
    run_lines(&mut new, "CONFIG SET requirepass new; ACL SETUSER app on >q ~* +@all");
    let restore_as = |login: &str, flags: &[&str]| {
        let url = format!("redis://{login}@{}", target.client);
        run_ok(restore(&file, url).arg("--replace").args(flags))
    };

    let output = restore_as(":new", &[]);
    assert!(output.contains("(add --users): admin, app, default"), "{output}");
    assert!(output.contains("(add --settings): maxmemory-policy=allkeys-lru"), "{output}");
    assert!(target.connect().call(&["AUTH", "admin", "a"]).error().is_some());

    let output = restore_as(":new", &["--users", "--settings"]);
    assert!(output.contains("runs as: default") && output.contains("maxmemory=5"), "{output}");
    for read in ["ACL GETUSER app", "CONFIG GET maxmemory-policy"] {
        assert_eq!(call(&mut new, read), call(&mut old, read));
    }

    restore_as("admin:a", &["--users"]);
    assert_eq!(new.call(&["AUTH", "new"]), Reply::ok());
    assert!(new.call(&["AUTH", "old"]).error().is_some());
    assert!(new.call(&["KEYS", "*"]).error().is_some());
}

#[test]
fn a_user_for_keys_only_backs_up_with_a_warning_and_stores_no_setting() {
    let node = Node::start_single("backup-keys-only", &["--shards", "1"]);
    let (file, mut client) = (folder("backup-keys-only").join("file"), node.connect());
    run_lines(&mut client, "ACL SETUSER b on >p ~* +piccolo.backup +piccolo.restore +function");
    let (status, output) = run(&mut backup(&file, format!("redis://b:p@{}", node.client)));
    assert!(status.success() && output.contains("omits the users"), "{output}");
    let (status, output) = run(restore(&file, node.client).arg("--users"));
    assert!(status.code() == Some(2) && output.contains("has no users"), "{output}");

    run_ok(restore(&file, node.client).arg("--settings"));

    let names = "atomicity key-groups leader-placement loglevel maxmemory maxmemory-policy \
                 notify-keyspace-events pipeline-order replicas single-slot-databases slowlog-* \
                 tracking-table-max-keys client-output-buffer-limit maxclients script-memory-max \
                 timeout local-reads bf-* hide-retired-after acl-pubsub-default acllog-max-len \
                 busy-reply-threshold stream-node-max-*";
    let settings = call(&mut client, &format!("CONFIG GET {names}"));
    call(&mut client, "AUTH b p");
    assert_eq!(call(&mut client, "PICCOLO.BACKUP GET SETTINGS"), settings);
    let reply = client.call(&["PICCOLO.RESTORE", "SETTING", "replicas=1"]);
    assert!(reply.error().is_some_and(|it| it.starts_with("NOPERM")), "{reply:?}");
}
