//! The permissions that commands need, compared by ACL DRYRUN and ACL CAT.

use super::*;

/// Each half of the alphabet is readable for one user and writable for another.
const USERS: [&str; 5] = [
    "+@all %R~*",
    "+@all %W~*",
    "+@all %R~*[acegikmoqsuwy13579] %W~*[^acegikmoqsuwy13579]",
    "+@all %W~*[acegikmoqsuwy13579] ~*[^acegikmoqsuwy13579]",
    "+@read -@slow ~* (+@write -@string ~*[a-b1])",
];

#[test]
#[ignore = "needs redis-server"]
fn commands_need_the_same_permissions_as_in_redis() {
    let redis = Redis::start("users");
    let (mut theirs, mut ours) = (redis.connect(), Node::start(UnixMillis(1)));
    for (name, rules) in USERS.iter().enumerate() {
        let command = words(format!("ACL SETUSER {name} {rules}").split(' '));
        assert_eq!(ours.send(&command), theirs.send(&command));
    }
    let (mut executor, mut denied_count) = (redis.connect(), 0);
    for seed in seeds().take(4) {
        let mut random = Random(seed);
        let mut commands =
            [collections::commands, streams::commands, bits::commands].map(|it| it(seed)).concat();
        commands.extend((0..COMMANDS_PER_SEED).map(|_| random_command(&mut random)));
        for command in commands {
            // With invalid arguments, the two may differ in what they take for keys. Redis checks
            // the patterns of SORT only when it runs.
            let has_patterns = command[0].to_ascii_lowercase().starts_with(b"sort")
                && command.iter().any(|it| it.contains(&b'*') || it.eq_ignore_ascii_case(b"get"));
            let may_be_invalid =
                |reply: &[u8]| reply.starts_with(b"-ERR") || reply == b"+QUEUED\r\n";
            if has_patterns || may_be_invalid(&executor.send(&command)) {
                continue;
            }
            let name = random.below(USERS.len()).to_string();
            let dry_run = [words(["ACL", "DRYRUN", &name]), command].concat();
            let [ours, theirs] = [ours.send(&dry_run), theirs.send(&dry_run)].map(|reply| {
                escape(&reply).split_once("has no permissions").map(|(_, what)| what.to_owned())
            });
            denied_count += usize::from(theirs.is_some());
            let replay =
                format!("PICCOLO_SEED={seed} cargo test --test against_redis -- --ignored");
            assert_eq!(ours, theirs, "{}\nreplay: {replay}", escape(&dry_run.join(&b' ')));
        }
    }
    assert!(denied_count > 100);
}

#[test]
#[ignore = "needs redis-server"]
fn categories_have_the_same_commands_as_in_redis() {
    let redis = Redis::start("categories");
    let (mut theirs, mut ours) = (redis.connect(), Node::start(UnixMillis(1)));
    let mut lists = |line: &str| {
        let command = words(line.split(' '));
        [ours.send(&command), theirs.send(&command)].map(|reply| {
            let names = sorted(&reply).unwrap().into_iter().filter_map(value::bulk);
            names.map(escape).collect::<Vec<_>>()
        })
    };
    let (commands, [mut categories, expected]) = (lists("COMMAND LIST"), lists("ACL CAT"));
    categories.retain(|name| !MODULE_GROUPS.contains(&name.as_str()));
    assert_eq!(categories, expected);
    for category in categories {
        let [ours, theirs] = lists(&format!("ACL CAT {category}")).map(|mut names| {
            names.retain(|name| commands.iter().all(|known| known.contains(name)));
            // Redis 7.0 lacks WAIT in this category; later versions have it.
            names.retain(|name| category != "blocking" || name != "wait");
            names
        });
        assert_eq!(ours, theirs, "{category}");
    }
}
