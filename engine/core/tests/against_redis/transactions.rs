//! The random commands of the other tests with their keys in different slots: alone, inside MULTI
//! and inside scripts. The replies, the events of each key and the final contents must be those of
//! Redis.

use piccolo_core::shard::ConnectionId;
use piccolo_resp::value;

use crate::generate::{Random, random_command};
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::redis::{Connection, Redis, words};
use crate::{COMMANDS_PER_SEED, Words, bits, collections, escape, events, same, scripts, streams};

const BATCH_COMMANDS_MAX: usize = 8;
const SCRIPTS_PER_SEED: usize = 50;

/// Runs the commands in `ARGV`, each preceded by its length, and returns their replies.
const RUN_BATCH: &str = "local replies, at = {}, 1
while ARGV[at] do
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) or false
    at = at + ARGV[at] + 1
end
return replies";

/// Reads all that a key of any type holds.
const READS: [&str; 7] = [
    "GET k",
    "HGETALL k",
    "LRANGE k 0 -1",
    "SMEMBERS k",
    "ZRANGE k 0 -1 WITHSCORES",
    "XINFO STREAM k FULL COUNT 0",
    "PEXPIRETIME k",
];

/// Each script has state that must survive its calls.
const STATEFUL_SCRIPTS: [&str; 9] = [
    "redis.setresp(3) redis.call('hset', 'h', 'f', 1) return redis.call('hgetall', 'h').map.f",
    "cjson.encode_number_precision(3) redis.call('get', 'a') local text = cjson.encode(1 / 3) \
     cjson.encode_number_precision(14) return text",
    "math.randomseed(7) math.random() redis.call('get', 'a') return math.random(1e6)",
    "redis.call('set', 'a', 'x')\nredis.call('get', 'b')\nredis.call('incr', 'a')",
    "redis.call('get', 'a')\nredis.call('get', 'b')\nerror('bad')",
    "return {pcall(function() redis.call('get', 'b')\nerror('bad') end)}",
    "return {pcall(pcall, redis.call, 'incr', 'a')}",
    "return {xpcall(function() redis.call('get', 'b') error('bad', 0) end, string.upper)}",
    "local n = 0 for key in ('a b c'):gmatch('%a') do n = n + redis.call('append', key, n) end \
     return n",
];

#[test]
#[ignore = "needs redis-server"]
fn commands_on_strings_and_keys_across_slots_act_as_in_redis() {
    compare_commands(&Redis::start("string-transactions"), |seed| {
        let random = &mut Random(seed);
        let commands = (0..COMMANDS_PER_SEED).map(|at| (at, random_command(random)));
        // KEYS is slow, so only a quarter of them stay.
        let kept = commands.filter(|(at, it)| at.is_multiple_of(4) || !is_one_of(it, "KEYS"));
        kept.map(|(_, command)| command).collect()
    });
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_bits_across_slots_act_as_in_redis() {
    compare_commands(&Redis::valkey("bit-transactions"), bits::commands);
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_collections_across_slots_act_as_in_redis() {
    compare_commands(&Redis::start("collection-transactions"), collections::commands);
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_streams_across_slots_act_as_in_redis() {
    compare_commands(&Redis::start("stream-transactions"), streams::commands);
}

#[test]
#[ignore = "needs redis-server"]
fn random_scripts_across_slots_act_as_in_redis() {
    let (redis, grammar) = (Redis::start("script-transactions"), Grammar::new(scripts::GRAMMAR));
    for seed in seeds() {
        let (mut servers, random) = (Servers::start(&redis, seed), &mut Random(seed));
        let generated = (0..SCRIPTS_PER_SEED).map(|_| grammar.generate("script", random));
        for script in generated.chain(STATEFUL_SCRIPTS.map(String::from)) {
            servers.run(&words(["EVAL", &script, "2", "a", "b", "3", "2"]));
        }
        servers.compare_contents();
    }
}

/// Such transactions run on copies at the coordinator.
#[test]
#[ignore = "needs redis-server"]
fn transactions_that_transfer_few_keys_many_times_act_as_in_redis() {
    const TRANSFERS: [&str; 5] =
        ["COPY a b", "COPY b a REPLACE", "RENAMENX b c", "RENAME c a", "BITOP XOR c a b"];
    const OTHERS: [&str; 10] = [
        "SET # 1",
        "APPEND # 2",
        "SETBIT # 40 1",
        "UNLINK #",
        "MGET # a",
        "PEXPIREAT # 4102444800000",
        "PEXPIREAT # 1",
        "PERSIST #",
        "PTTL #",
        "TYPE #",
    ];
    let redis = Redis::start("repeated-transfers");
    for seed in seeds() {
        let (mut servers, random) = (Servers::start(&redis, seed), &mut Random(seed));
        if seed.is_multiple_of(3) {
            servers.run(&words(["CONFIG", "SET", "notify-keyspace-events", ""]));
        }
        for _ in 0..40 {
            servers.run(&words(["RPUSH", random.pick(&["a", "b", "c"]), "x"]));
            let is_read = random.below(2) == 0;
            let command = |at: usize| {
                let line = match at % 8 {
                    0 => random.pick(&OTHERS).replace('#', random.pick(&["a", "b", "c"])),
                    _ if is_read => random.pick(&["LCS a b LEN", "LCS b c LEN"]).to_owned(),
                    _ => random.pick(&TRANSFERS).to_owned(),
                };
                words(line.split(' '))
            };
            let batch: Vec<_> = (0..24).map(command).collect();
            servers.run_in_multi(&batch, random);
        }
        servers.compare_contents();
    }
}

/// The seed selects how the commands are sent.
pub(crate) fn compare_commands(redis: &Redis, generate: fn(u64) -> Vec<Words>) {
    for seed in seeds() {
        let (mut servers, random) = (Servers::start(redis, seed), &mut Random(seed));
        let mut commands: Vec<_> =
            generate(seed).iter().filter(|it| has_one_right_reply(it)).map(across_slots).collect();
        if !seed.is_multiple_of(3) {
            commands.retain(|command| !is_one_of(command, "MULTI EXEC WATCH"));
        }
        let mut rest = &commands[..];
        while !rest.is_empty() {
            let batch;
            (batch, rest) = rest.split_at(rest.len().min(1 + random.below(BATCH_COMMANDS_MAX)));
            match seed % 3 {
                0 => batch.iter().for_each(|command| _ = servers.run(command)),
                1 => servers.run_in_multi(batch, random),
                _ => servers.run_in_script(batch, random),
            }
        }
        servers.compare_contents();
    }
}

/// A fifth of the seeds of the other tests, because each KEYS visits all slots.
fn seeds() -> impl Iterator<Item = u64> {
    crate::seeds().take(crate::seeds().count().div_ceil(5))
}

/// False for random picks, for commands on which Redis 7.0 and 7.2 disagree, and for an MSET that
/// lacks a value, which Piccolo refuses before it is queued or called.
fn has_one_right_reply(command: &Words) -> bool {
    let has_last_sequence_number = command.iter().any(|it| it.ends_with(b"-18446744073709551615"));
    !(is_one_of(command, "SPOP SRANDMEMBER HRANDFIELD ZRANDMEMBER XSETID")
        || is_one_of(command, "XADD") && has_last_sequence_number
        || is_one_of(command, "MSET MSETNX") && command.len().is_multiple_of(2))
}

/// Removes the hashtags from a command, and selects database 0 in place of a single-slot database.
fn across_slots(command: &Words) -> Words {
    if *command == words(["SELECT", "16"]) {
        return words(["SELECT", "0"]);
    }
    command.iter().map(|word| word.strip_prefix(b"{t}").unwrap_or(word).to_vec()).collect()
}

fn is_one_of(command: &Words, names: &str) -> bool {
    let is_named =
        |word: &Vec<u8>| names.split(' ').any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    command.first().is_some_and(is_named)
}

/// A node and redis-server, each with a client and a subscriber to keyspace events.
struct Servers {
    node: Node,
    our_subscriber: ConnectionId,
    connection: Connection,
    their_subscriber: Connection,
    seed: u64,
    /// The commands so far, for the message of a failure.
    history: String,
}

impl Servers {
    /// Both servers are empty. The seed selects the protocol version.
    fn start(redis: &Redis, seed: u64) -> Self {
        let (mut connection, mut their_subscriber) = (redis.connect(), redis.connect());
        connection.send_line("FLUSHALL");
        let mut node = Node::start(connection.now());
        let (our_subscriber, subscribe) = (node.connect(), words(["PSUBSCRIBE", "__key*"]));
        assert_eq!(node.send_from(our_subscriber, &subscribe), their_subscriber.send(&subscribe));
        let history = String::new();
        let mut servers =
            Self { node, our_subscriber, connection, their_subscriber, seed, history };
        servers.send(&words(["HELLO", if seed.is_multiple_of(2) { "2" } else { "3" }]));
        servers.run(&words(["CONFIG", "SET", "notify-keyspace-events", "KAn"]));
        servers
    }

    /// Sends a command to both servers and compares the replies. Returns the reply of Redis.
    fn run(&mut self, command: &Words) -> Vec<u8> {
        let (ours, theirs) = self.send(command);
        self.compare_replies(command, &ours, &theirs);
        self.compare_events();
        theirs
    }

    /// In half of the calls, first watches the first argument of some commands of the batch, and
    /// runs the first command before MULTI.
    fn run_in_multi(&mut self, mut batch: &[Words], random: &mut Random) {
        if random.below(2) == 0 {
            for key in batch.iter().filter_map(|it| it.get(1)).filter(|_| random.below(2) == 0) {
                self.run(&vec![b"WATCH".to_vec(), key.clone()]);
            }
            if !may_block(&batch[0]) && !is_watched_differently(&batch[0]) {
                self.run(&batch[0]);
                batch = &batch[1..];
            }
        }
        let mut batch: Vec<_> = batch.iter().collect();
        // Commands on single slots of one shard run at once. With this one they run under locks.
        let across_slots = words(["RENAME", "absent", "other"]);
        batch.extend((random.below(3) > 0).then_some(&across_slots));
        self.run(&words(["MULTI"]));
        for command in &batch {
            self.run(command);
        }
        self.run_batch(&words(["EXEC"]), &batch);
    }

    /// The script declares no key, one key, or keys in two slots.
    fn run_in_script(&mut self, batch: &[Words], random: &mut Random) {
        let (outside, inside): (Vec<_>, Vec<_>) =
            batch.iter().filter(|it| !may_block(it)).partition(|it| is_one_of(it, "EVAL SELECT"));
        // The order of a map that has passed through Lua is unspecified.
        let has_map = inside.iter().any(|it| is_one_of(it, "LCS XINFO XREAD XREADGROUP"));
        let version = if has_map { 2 } else { 2 + random.below(2) };
        let script = format!("redis.setresp({version}) {RUN_BATCH}");
        let mut eval = words(["EVAL", &script]);
        eval.extend(words(random.pick(&["0", "1 a", "2 a b"]).split(' ')));
        for command in &inside {
            eval.push(command.len().to_string().into_bytes());
            eval.extend_from_slice(command);
        }
        self.run_batch(&eval, &inside);
        for command in outside {
            self.run(command);
        }
    }

    /// Sends `command`, whose reply has an item for each command of `batch` unless it fails.
    fn run_batch(&mut self, command: &Words, batch: &[&Words]) {
        let (ours, theirs) = self.send(command);
        let items = |reply| value::array_items(reply).map(Vec::from_iter);
        match (items(&ours), items(&theirs)) {
            (Some(ours), Some(theirs)) if [ours.len(), theirs.len()] == [batch.len(); 2] => {
                for (command, (ours, theirs)) in batch.iter().zip(ours.into_iter().zip(theirs)) {
                    self.compare_replies(command, ours, theirs);
                }
            }
            _ => self.compare_replies(command, &ours, &theirs),
        }
        self.compare_events();
    }

    fn compare_contents(&mut self) {
        self.run(&words(["UNWATCH"]));
        for database in ["0", "1", "2"] {
            self.run(&words(["SELECT", database]));
            let keys = self.run(&words(["KEYS", "*"]));
            for key in value::array_items(&keys).expect("keys").filter_map(value::bulk) {
                for line in READS {
                    let word = |word: &str| if word == "k" { key.to_vec() } else { word.into() };
                    self.run(&line.split(' ').map(word).collect());
                }
            }
        }
    }

    /// Returns our reply and that of Redis.
    fn send(&mut self, command: &Words) -> (Vec<u8>, Vec<u8>) {
        let (ours, theirs) = (self.node.send(command), self.connection.send(command));
        let (line, reply) = (escape(&command.join(&b' ')), escape(&theirs));
        self.history.extend([format!("{line:.900} -> {reply:.300}\n")]);
        (ours, theirs)
    }

    fn compare_replies(&self, command: &Words, ours: &[u8], theirs: &[u8]) {
        let fields = [&streams::INCOMPARABLE[..], &streams::FIXED_AFTER_7_0].concat();
        let has_times = |it: &Words| is_one_of(it, "XINFO XPENDING");
        // Valkey has dropped the word "Redis" from this error.
        let is_arity_error = |reply: &[u8]| reply.starts_with(b"-ERR Wrong number of args calling");
        let is_same = same(command, ours, theirs)
            || is_arity_error(ours) && is_arity_error(theirs)
            || has_times(command)
                && streams::comparable(ours, &fields) == streams::comparable(theirs, &fields);
        let (line, ours, theirs) = (escape(&command.join(&b' ')), escape(ours), escape(theirs));
        assert!(is_same, "{}{line:.300}\nours:   {ours}\ntheirs: {theirs}", self.describe());
    }

    /// Compares the events since the last call. Those of different slots have no order.
    fn compare_events(&mut self) {
        let outputs = [self.node.messages(self.our_subscriber), self.their_subscriber.messages()];
        let [ours, theirs] = outputs.map(|output| {
            let mut messages = events::comparable(&Words::new(), &output);
            messages.sort_by_key(|message| message.rsplit_once(' ').map(|it| it.0.to_owned()));
            messages
        });
        assert_eq!(ours, theirs, "{}", self.describe());
    }

    fn describe(&self) -> String {
        let replay = "cargo test --test against_redis transactions:: -- --ignored";
        format!("{}replay: PICCOLO_SEED={} {replay}\n", self.history, self.seed)
    }
}

/// In Redis a failed BITFIELD that extends a string aborts no watcher, and a SET that leaves a key
/// absent because its time has passed does. In Piccolo only a changed key aborts its watchers.
fn is_watched_differently(command: &Words) -> bool {
    is_one_of(command, "BITFIELD") || is_one_of(command, "SET") && command.len() > 4
}

/// Such a command would wait outside MULTI, and Redis 7.0 refuses it in a script.
fn may_block(command: &Words) -> bool {
    let names = "BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP";
    is_one_of(command, names) || command.contains(&b"BLOCK".to_vec())
}
