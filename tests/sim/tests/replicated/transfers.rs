//! Commands on large keys in several slots: their results, and the bytes between nodes.
//!
//! In the commands, `@` starts a key. The same command with a hashtag in its place is the
//! reference.

use std::ops::Range;
use std::time::Duration;

use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::SECOND;
use crate::fixture::Fixture;

const PREFIXES: [&str; 2] = ["", "{t}"];

#[derive(Clone, Copy, Debug)]
enum Form {
    Alone,
    Multi,
    Script,
}

const FORMS: [Form; 3] = [Form::Alone, Form::Multi, Form::Script];

struct Cluster {
    world: World,
    clients: [usize; 3],
}

impl Cluster {
    fn new() -> Self {
        let mut world = World::with_replicas(1, &[1; 3], 3);
        world.form_cluster();
        world.set_links((100, 100), 4 << 20);
        world.network.conditions.fragmentation = 0.0;
        Self { clients: [0, 1, 2].map(|host| world.add_scripted_client(host)), world }
    }

    fn send(&mut self, command: &str) {
        self.world.send_commands(self.clients[0], command);
    }

    fn receive(&mut self) -> Value {
        self.world.await_replies(self.clients[0], 1, Duration::from_millis(1), 60 * SECOND);
        self.world.clients[self.clients[0]].replies.remove(0)
    }

    fn call(&mut self, command: &str) -> Value {
        self.send(command);
        self.receive()
    }

    fn call_as(&mut self, form: Form, command: &str) -> Value {
        let mut reply = match form {
            Form::Alone => self.call(command),
            Form::Script => {
                self.call(&format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {command}"))
            }
            Form::Multi => match ["MULTI", command, "EXEC"].map(|it| self.call(it)) {
                [.., Value::Array(Some(mut replies))] => replies.remove(0),
                [.., error] => error,
            },
        };
        if let Value::Array(Some(members)) = &mut reply
            && ["SINTER", "SUNION", "SDIFF", "SMEMBERS"].iter().any(|it| command.starts_with(it))
        {
            members
                .sort_by_cached_key(|it| if let Value::Bulk(it) = it { it.clone() } else { None });
        }
        reply
    }

    /// Runs commands, which are separated by `; `, on both versions of their keys.
    fn prepare(&mut self, commands: &str) {
        for command in commands.split("; ").flat_map(|it| PREFIXES.map(|to| it.replace('@', to))) {
            let reply = self.call(&command);
            assert!(!matches!(reply, Value::Error(_)), "{command:.99}: {reply:?}");
        }
    }

    /// Adds an element for each number, which replaces `#`.
    fn fill(&mut self, command: &str, element: &str, numbers: Range<usize>) {
        let elements: Vec<_> = numbers.map(|it| element.replace('#', &it.to_string())).collect();
        for batch in elements.chunks(2000) {
            self.prepare(&format!("{command} {}", batch.join(" ")));
        }
    }

    /// Each large collection gets `len` elements.
    fn fill_all(&mut self, len: usize) {
        self.fill("SADD @s1", "#", 0..len);
        self.fill("SADD @s2", "#", len / 2..len / 2 + len);
        self.fill("ZADD @z1", "#.1 #", 0..len);
        self.fill("ZADD @z2", "-0.# #", 3..len + 9);
        self.fill("RPUSH @list", "#", 0..len);
        self.fill("HSET @h1", "f# #", 0..len);
        self.fill("PFADD @p1", "#", 0..len);
        self.prepare("SADD @few 1 5 new; ZADD @zfew 0 1 inf 5 3 new; PFADD @p2 a; SETBIT @day 7 1");
        self.prepare(&format!("MSET @w0 9 @w1 -1 @w2 0.{}; HSET @h0 f7 x", "1".repeat(2000)));
        self.prepare(&format!("SET @b1 {}; SETRANGE @b2 {} x", "abcdefg".repeat(len), 9 * len));
    }

    fn contents(&mut self, key: &str) -> [Value; 2] {
        let Value::Status(kind) = self.call(&format!("TYPE {key}")) else { panic!("no type") };
        let read = match &kind[..] {
            "set" => "SMEMBERS @",
            "zset" => "ZRANGE @ 0 -1 WITHSCORES",
            "list" => "LRANGE @ 0 -1",
            "hash" => "HGETALL @",
            "stream" => "XRANGE @ - +",
            _ => "EVAL return(redis.sha1hex(redis.call('get',KEYS[1])or'')) 1 @",
        };
        [read, "EXPIRETIME @"].map(|it| self.call_as(Form::Alone, &it.replace('@', key)))
    }

    /// Asserts that the reply and the key `d` equal the reference. Returns the most bytes that
    /// nodes have sent for either command.
    fn compare(&mut self, form: Form, command: &str) -> usize {
        let mut bytes = 0;
        let [found, expected] = PREFIXES.map(|prefix| {
            self.world.run(SECOND / 20);
            let before = self.world.network.peer_bytes;
            let reply = self.call_as(form, &command.replace('@', prefix));
            self.world.run(SECOND / 100);
            bytes = bytes.max(self.world.network.peer_bytes - before);
            (reply, self.contents(&format!("{prefix}d")))
        });
        let show = |it| format!("{it:?}").chars().take(400).collect::<String>();
        assert!(found == expected, "{form:?} {command}: {}, not {}", show(&found), show(&expected));
        bytes
    }

    /// Gives `d` an expiry, and the value of `source`.
    fn reset_destination(&mut self, source: &str) {
        self.prepare(&format!("DEL @d; COPY @{source} @d; EXPIREAT @d 99999999999"));
    }
}

/// The key whose value `d` has, and a command that needs only a few elements.
const SMALL_RESULTS: &[(&str, &str)] = &[
    ("few", "SDIFFSTORE @d @d @s1"),
    ("few", "SINTERSTORE @d @s2 @d @s1"),
    ("few", "SDIFF @few @s1 @s2"),
    ("few", "SINTER @s1 @s2 @none"),
    ("few", "SINTERCARD 3 @s1 @few @s2"),
    ("few", "ZINTERCARD 2 @z1 @z2 LIMIT 3"),
    ("few", "ZINTER 3 @z1 @zfew @s1 WEIGHTS 0.3 -1 7 AGGREGATE MIN WITHSCORES"),
    ("few", "ZDIFFSTORE @d 3 @zfew @z2 @s2"),
    ("few", "SINTER @s1 @s2 @list"),
    ("few", "ZRANGESTORE @d @z1 5 9"),
    ("few", "RENAMENX @s1 @d"),
    ("few", "COPY @s1 @d"),
    ("few", "SMOVE @s1 @d 77"),
    ("few", "SORT @list BY nosort LIMIT 0 3 GET @w* GET @h*->f7 GET @h* GET #"),
    ("few", "SORT @z1 BY nosort DESC LIMIT 1 2 GET # GET @w*"),
    ("few", "SORT @s1 LIMIT 1 2 GET @w* STORE @d"),
    ("few", "SORT @s1 BY nosort LIMIT 0 2 GET @w* STORE @d"),
    ("few", "PFCOUNT @p2 @s1"),
    ("z1", "ZINTERSTORE @d 3 @d @z2 @few"),
    ("s1", "SUNIONSTORE @d @d @few"),
    ("s1", "SDIFFSTORE @d @d @few @none"),
    ("z1", "ZUNIONSTORE @d 3 @few @d @zfew WEIGHTS 2 1 0"),
    ("z1", "ZDIFFSTORE @d 2 @d @none"),
    ("b1", "BITOP XOR @d @day @d"),
    ("p1", "PFMERGE @d @p2"),
];

const LARGE_RESULTS: &[(&str, &str)] = &[
    ("s1", "SUNIONSTORE @d @s1 @few"),
    ("b1", "SUNIONSTORE @d @s1 @s2"),
    ("few", "SDIFF @s1 @few @s2"),
    ("z1", "ZUNIONSTORE @d 3 @d @z2 @s2 WEIGHTS 3 0.7 -1"),
    ("z1", "ZUNIONSTORE @d 2 @d @few AGGREGATE COUNT"),
    ("z1", "ZINTERSTORE @d 2 @z1 @z2 AGGREGATE MAX"),
    ("list", "SORT @list BY @w* STORE @d"),
    ("list", "SORT @z2 LIMIT 0 -1 GET # GET @h*->f7 ALPHA DESC STORE @d"),
    ("b1", "BITOP AND @d @b2 @d @day"),
    ("b2", "BITOP ONE @d @b1 @d @day"),
    ("b2", "BITOP DIFF1 @d @b2 @b1"),
    ("few", "LCS @b1 @day LEN"),
];

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_command_that_needs_little_of_large_keys_transfers_and_replicates_little() {
    let mut cluster = Cluster::new();
    cluster.fill_all(20_000);
    for form in FORMS {
        cluster.clients.rotate_left(1);
        for (source, command) in SMALL_RESULTS {
            cluster.reset_destination(source);
            // Each large key has over 100 KB.
            let bytes = cluster.compare(form, command);
            assert!(bytes < 40_000, "{form:?} {command}: {bytes} bytes");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn results_of_many_pages_equal_those_in_one_slot() {
    let mut cluster = Cluster::new();
    cluster.fill_all(40_000);
    for (source, command) in LARGE_RESULTS {
        cluster.reset_destination(source);
        cluster.compare(Form::Multi, command);
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn values_above_the_limit_of_one_message_are_combined_copied_and_renamed() {
    let (mut cluster, padding) = (Cluster::new(), "x".repeat(170_000));
    for number in 1..=100 {
        cluster.prepare(&format!("GEOADD @z 1.{number} 2 {number}{padding}"));
    }
    for number in 1..=20 {
        cluster.prepare(&format!("XADD @x {number} f {padding}; HSET @h {number} {padding}"));
    }
    cluster.prepare("SETRANGE @b 17000000 x; SET @c abc; EXPIREAT @b 99999999999");
    cluster.prepare("XGROUP CREATE @x g 0; XREADGROUP GROUP g c COUNT 1 STREAMS @x >");
    cluster.prepare("HEXPIREAT @h 9999999999 FIELDS 1 7");
    let commands = [
        "ZRANGESTORE @d @z 1 -1",
        "ZINTERCARD 2 @z @d",
        "GEOSEARCHSTORE @d @z FROMLONLAT 1 2 BYRADIUS 999 km",
        "COPY @z @d REPLACE",
        "SORT @z ALPHA STORE @d",
        "BITOP OR @d @b @c",
        "COPY @b @d DB 1",
        "RENAME @b @d",
        "RENAME @x @d",
        "XPENDING @d g",
        "RENAME @h @d",
        "HEXPIRETIME @d FIELDS 2 7 8",
        "EXISTS @b @x @h",
    ];
    for (command, form) in commands.into_iter().zip(FORMS.into_iter().cycle()) {
        cluster.compare(form, command);
    }
    cluster.call("SELECT 1");
    cluster.compare(Form::Alone, "STRLEN @d");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_rename_in_pages_is_atomic_on_slow_links_and_when_a_node_crashes() {
    for victim in [None, Some(1), Some(2)] {
        let mut cluster = Cluster::new();
        cluster.fill("RPUSH @list", &format!("#{}", "x".repeat(999)), 0..6000);
        cluster.world.network.conditions.delay_micros = (60_000, 60_000);
        cluster.send("RENAME list d");
        cluster.world.run(SECOND);
        victim.inspect(|host| cluster.world.kill(*host));
        let reply = cluster.receive();
        let is_done = reply == Value::Status("OK".into());
        assert!(is_done || victim.is_some(), "{reply:?}");
        cluster.world.network.conditions.delay_micros = (100, 100);
        cluster.world.run(10 * SECOND);
        assert_eq!(cluster.call("EXISTS list d"), Value::Integer(1), "{victim:?}: {reply:?}");
        let key =
            if is_done || cluster.call("EXISTS d") == Value::Integer(1) { "d" } else { "list" };
        assert!(cluster.contents(key) == cluster.contents("{t}list"), "{victim:?}: {reply:?}");
    }
}
