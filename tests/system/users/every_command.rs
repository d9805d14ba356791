//! Every command of the command table, by every way in, as a user who may not run it.

use piccolo_command::lookup::all_with_subcommands;
use piccolo_command::pubsub::MessagingCommand::{Publish, Subscribe};
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor};

use super::{assert_error, call_ok, connect_as};
use crate::collections::models::call_line;
use crate::harness::process::show;
use crate::harness::{Client, Cluster, Reply};

const CALL_ARGUMENTS: &str = "return redis.call(unpack(ARGV))";

/// Each user's name, its rules, and the commands that it may not run on the key and channel `1`.
type TestUser = (&'static str, &'static str, fn(&Command) -> bool);

const USERS: [TestUser; 4] = [
    ("nothing", "~* &*", |_| true),
    ("scripts", "~* &* +multi +exec +eval +evalsha", |it| {
        !["multi", "exec", "eval", "evalsha"].contains(&it.name)
    }),
    ("elsewhere", "+@all ~own:* &own:*", |it| {
        has_keys(it) || matches!(it.messaging(), Some(Publish(_) | Subscribe(_)))
    }),
    // As in Redis, these need only read access here.
    ("reader", "+@all ~own:* %R~*", |it| {
        let reads = ["sort", "bitfield", "xreadgroup", "georadius", "georadiusbymember", "pfcount"];
        has_keys(it) && it.is_write() && !reads.contains(&it.name)
    }),
];

fn has_keys(command: &Command) -> bool {
    command.keys.first > 0
        && !command.flags.contains(Flags::PUBSUB)
        && command.name != "clusterscan"
        || matches!(command.executor, Executor::Script(_))
}

/// A call in which every argument is `1`, which is a valid key, channel and number of keys.
fn words_of(command: &Command) -> Vec<&'static str> {
    let mut words: Vec<_> = command.name.split('|').collect();
    let is_script = matches!(command.executor, Executor::Script(_));
    words.resize(usize::from(command.arity.unsigned_abs()) + usize::from(is_script), "1");
    words
}

fn state_of(cluster: &Cluster) -> Vec<Reply> {
    let lines = ["DBSIZE", "GET 1", "PTTL 1", "ACL LIST", "CONFIG GET *", "PUBSUB CHANNELS"];
    let replies = |mut client| lines.map(|line| call_line(&mut client, line));
    cluster.nodes.iter().flat_map(|node| replies(node.connect())).collect()
}

/// Runs `words` alone in a transaction. Returns the replies to the command and to EXEC.
fn call_in_multi(client: &mut Client, words: &[&str]) -> (Reply, Reply) {
    call_ok(client, "MULTI");
    (client.call(words), client.call(&["EXEC"]))
}

/// The replies when a script calls `words`: with no key, with one, and with keys in two slots; by
/// its text, by its SHA-1, and in a transaction.
fn call_from_scripts(client: &mut Client, sha: &str, words: &[&str]) -> Vec<Reply> {
    let mut replies = Vec::new();
    for keys in [&["0"][..], &["1", "own:{1}"], &["2", "own:a", "own:b"]] {
        let eval = [&["EVAL", CALL_ARGUMENTS], keys, words].concat();
        replies.push(client.call(&eval));
        replies.push(client.call(&[&["EVALSHA", sha], keys, words].concat()));
        match call_in_multi(client, &eval) {
            (_, Reply::Array(items)) => replies.extend(items),
            other => panic!("{words:?}: {other:?}"),
        }
    }
    replies
}

#[test]
#[ignore = "needs an optimized build"]
fn every_command_is_refused_by_every_way_in_and_changes_nothing() {
    let cluster = Cluster::start("users-commands", 2, &[]);
    let mut admin = cluster.nodes[0].connect();
    call_ok(&mut admin, "SET 1 kept");
    let sha = admin.call(&["SCRIPT", "LOAD", CALL_ARGUMENTS]).text();
    for (name, rules, _) in USERS {
        call_ok(&mut admin, &format!("ACL SETUSER {name} on >secret {rules}"));
    }
    let (before, mut count) = (state_of(&cluster), 0);
    // One of the nodes leads the key's slot, and the other forwards.
    for (node, (name, _, is_denied)) in
        cluster.nodes.iter().flat_map(|it| USERS.map(|user| (it, user)))
    {
        let (mut client, mut cluster_client) =
            (connect_as(node, name), Client::connect(node.cluster_client));
        call_ok(&mut cluster_client, &format!("AUTH {name} secret"));
        let commands = all_with_subcommands().filter(|it| it.is_callable() && is_denied(it));
        for words in commands.filter(|it| !it.flags.contains(Flags::NO_AUTH)).map(words_of) {
            let mut replies = vec![client.call(&words), cluster_client.call(&words)];
            if name != "nothing" {
                let (queued, exec) = call_in_multi(&mut client, &words);
                assert_error(&exec, "EXECABORT");
                replies.push(queued);
                replies.extend(call_from_scripts(&mut client, &sha, &words));
            }
            let is_refusal = |text: &str| text.contains("NOPERM") || text.contains("ACL failure");
            let are_refused = replies.iter().all(|reply| reply.error().is_some_and(is_refusal));
            assert!(are_refused, "{name}: {words:?}: {replies:?}");
            count += replies.len();
        }
        if name == "reader" {
            let allowed = call_from_scripts(&mut client, &sha, &["GET", "1"]);
            assert_eq!(allowed, vec![Reply::bulk(b"kept"); 9]);
        }
    }
    assert_eq!(state_of(&cluster), before);
    show(&format!("{count} calls were refused\n"));
}
