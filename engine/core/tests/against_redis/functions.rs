//! FUNCTION and FCALL beside Valkey.

use piccolo_resp::value;
use piccolo_schema::time::UnixMillis;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;

use crate::ours::Node;
use crate::redis::{Redis, words};

/// Words are separated by `|`, and commands by `;`. Each `<name>` stands for one of its
/// [`CHOICES`].
const COMMANDS: &[&str] = &[
    "FUNCTION|LOAD|<library>",
    "FUNCTION|LOAD|replace|<library>",
    "FUNCTION|LOAD|replace|<library>",
    "FUNCTION|LOAD|<option>|<bad library>",
    "FUNCTION|LOAD|REPLACE|<bad library>",
    "FUNCTION|DELETE|<name>",
    "FUNCTION|LIST|libraryname|<name>|<option>",
    "FUNCTION|<other>",
    "FCALL|<function>|<keys>",
    "FCALL|<function>|<keys>",
    "FCALL_RO|<function>|<keys>",
    "SCRIPT|<script>",
    "MULTI;<queued>;<queued>;<queued>;<queued>;EXEC",
];

const CHOICES: &[(&str, &[&str])] = &[
    (
        "<queued>",
        &[
            "FUNCTION|LOAD|<library>",
            "FUNCTION|LOAD|replace|<library>",
            "FUNCTION|LOAD|<bad library>",
            "FUNCTION|DELETE|<name>",
            "FUNCTION|FLUSH|<option>",
            "FUNCTION|LIST|libraryname|<name>",
            "FUNCTION|STATS",
            "PING",
        ],
    ),
    (
        "<library>",
        &[
            "#!lua name=<name>\nredis.register_function('<function>', <callback>)",
            "#!LUA  NAME='<name>'\r\nlocal f = <callback>\nserver.register_function{callback = f, \
         function_name = '<function>', Description = 7, flags = {<flag>, <flag>}}",
        ],
    ),
    (
        "<bad library>",
        &[
            "<shebang>",
            "<shebang>\n",
            "#!lua name=x\n<top level>",
            "#!lua name=x\nredis.register_function<arguments>",
        ],
    ),
    ("<shebang>", &["", "#!lua", "#!js name=x", "#!lua name=", "#!lua x", "#!lua name=x name=y"]),
    ("<top level>", &["x = 1", "return math", "redis.call('ping')", "redis.x = 1", "return 1"]),
    (
        "<arguments>",
        &[
            "()",
            "(1)",
            "('f', 1)",
            "(nil, 1)",
            "('a b', function() end)",
            "{}",
            "{1}",
            "{flags = 1}",
            "{flags = {'x'}}",
            "{callback = 1}",
            "{function_name = 'f'}",
            "{description = {}}",
        ],
    ),
    ("<callback>", &["function(keys, args) <body> end"]),
    (
        "<body>",
        &[
            "return {keys, args, #keys}",
            "return server.call('incr', keys[1] or 'c')",
            "return {redis.call('incr', 'a'), redis.call('incr', 'b')}",
            "return redis.call('mget', 'a', 'b')",
            "redis.setresp(3) return redis.call('hgetall', 'h')",
            "return cjson.encode({string.rep('x', 2), math.max(1, 2)})",
            "return redis.call('lpop', 'a')",
            "error('failed')",
            "return KEYS",
            "x = 1",
        ],
    ),
    ("<flag>", &["'no-writes'", "'ALLOW-OOM'", "'no-cluster'", "'allow-stale'", "nil"]),
    (
        "<other>",
        &[
            "STATS",
            "KILL",
            "FLUSH|<option>",
            "FLUSH|a|b",
            "RESTORE|x|<option>",
            "RESTORE|x|y|z",
            "DUMP|x",
            "LIST|libraryname",
            "LIST|libraryname|O*",
        ],
    ),
    ("<option>", &["withcode", "WITHCODE", "replace", "async", "x"]),
    ("<name>", &["one", "two", "three"]),
    ("<function>", &["f", "F", "g", "h"]),
    ("<keys>", &["0", "0|x", "1|a", "1|b|x|y", "2|a|b", "2|a", "-1", "x"]),
    ("<script>", &["LOAD|return 1", "SHOW|x", "SHOW|E0e1f9fabfc9d4800c877a703b823ac0578ff8db"]),
];

#[test]
#[ignore = "needs Valkey"]
fn random_function_commands_get_the_replies_of_valkey() {
    for protocol in [2, 3] {
        let valkey = Redis::valkey("functions");
        let (mut theirs, mut ours) = (valkey.connect(), Node::start(UnixMillis(1)));
        let hello = words(["HELLO", &protocol.to_string()]);
        theirs.send(&hello);
        ours.send(&hello);
        let mut random = Xoshiro256PlusPlus::seed_from_u64(protocol);
        let mut wrong = Vec::new();
        for _ in 0..3000 {
            let mut line = (*COMMANDS.choose(&mut random).unwrap()).to_owned();
            while let Some((name, choices)) = CHOICES.iter().find(|it| line.contains(it.0)) {
                line = line.replacen(name, choices.choose(&mut random).unwrap(), 1);
            }
            for command in line.split(';').map(|command| words(command.split('|'))) {
                let [got, expected] = [ours.send(&command), theirs.send(&command)]
                    .map(|reply| reply.escape_ascii().to_string());
                // Valkey 9.1 omits the function's name from an error, unlike Redis.
                let got = ["f", "F", "g", "h"].iter().fold(got, |reply, name| {
                    reply.replace(&format!("script: {name}, on"), "script: on")
                });
                if got != expected && wrong.len() < 20 {
                    wrong.push(format!("{line}\n  Piccolo: {got}\n  Valkey:  {expected}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

#[test]
#[ignore = "needs Valkey, Redis 8 and redis-server"]
fn dumps_of_functions_are_restored_in_both_directions() {
    let library = format!("#!lua name=l\nredis.register_function('f', function() end){:20000}", "");
    let restore = |dump: &[u8], policy: &str| {
        [&b"FUNCTION"[..], b"RESTORE", value::bulk(dump).unwrap(), policy.as_bytes()].map(Vec::from)
    };
    let (dump, list) = (words(["FUNCTION", "DUMP"]), words(["FUNCTION", "LIST", "WITHCODE"]));
    for start in [Redis::valkey, Redis::redis_8, Redis::start] {
        let server = start("function-dumps");
        let (mut theirs, mut ours) = (server.connect(), Node::start(UnixMillis(1)));
        let empty = [theirs.send(&dump), ours.send(&dump)];
        for load in [
            theirs.send(&words(["FUNCTION", "LOAD", &library])),
            ours.send(&words(["FUNCTION", "LOAD", &library])),
        ] {
            assert_eq!(load, b"$1\r\nl\r\n");
        }
        let full = [theirs.send(&dump), ours.send(&dump)];
        for ([their_dump, our_dump], policy) in
            [(&full, "APPEND"), (&empty, "FLUSH"), (&full, "APPEND"), (&full, "REPLACE")]
        {
            assert_eq!(
                ours.send(&restore(their_dump, policy)),
                theirs.send(&restore(our_dump, policy))
            );
            assert!(ours.send(&list) == theirs.send(&list), "{policy}");
        }
    }
}
