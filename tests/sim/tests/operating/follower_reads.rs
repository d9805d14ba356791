//! Which reads followers execute, and that clients cannot tell.

use std::collections::BTreeSet;

use piccolo_command::plain_read::is_plain_read;
use piccolo_core::shard::ListenerKind;
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_store::Policy;

use super::*;

/// The host of the readers. With six hosts, `NEIGHBOR` shares its zone.
const READER: usize = 1;
const NEIGHBOR: usize = 4;

/// Long enough for permits to arrive and counters to be published.
const PAUSE: Duration = Duration::from_millis(120);

/// In commands, `@` stands for the hash tag of a slot that another zone leads.
const DATA: &str = "SET @s text; HSET @h f v; RPUSH @l 2 1; SADD @e m; ZADD @z 1 m; \
    GEOADD @g 1 1 m; XADD @x 1-1 f v; XGROUP CREATE @x g 0; PFADD @p a; PFCOUNT @p; \
    JSON.SET @j $ [1]; BF.ADD @f a";

const PLAIN_READS: &str = "get @s; strlen @s; getrange @s 0 1; substr @s 0 1; mget @s @no; \
    digest @s; lcs @s @s; exists @s; expiretime @s; pexpiretime @s; type @s; getbit @s 1; \
    bitcount @s; bitpos @s 1; bitfield_ro @s GET u8 0; pfcount @p; pfcount @p @p; geopos @g m; \
    geohash @g m; geodist @g m m; geosearch @g FROMMEMBER m BYRADIUS 1 km; \
    georadius_ro @g 1 1 1 km; georadiusbymember_ro @g m 1 km; sinter @e @e; sunion @e @e; \
    sdiff @no @e; sintercard 1 @e; zinter 1 @z; zunion 2 @z @e; zdiff 1 @z; zintercard 1 @z; \
    sort_ro @l; sort_ro @l GET @*; xlen @x; xrange @x - +; xrevrange @x + -; xread STREAMS @x 0; \
    llen @l; lindex @l 0; lrange @l 0 -1; lpos @l 1; scard @e; sismember @e m; smismember @e m; \
    smembers @e; srandmember @e; sscan @e 0; zcard @z; zscore @z m; zmscore @z m; zrank @z m; \
    zrevrank @z m; zcount @z 0 1; zlexcount @z - +; zrange @z 0 1; zrevrange @z 0 1; \
    zrangebyscore @z 0 1; zrevrangebyscore @z 1 0; zrangebylex @z - +; zrevrangebylex @z + -; \
    zrandmember @z; zscan @z 0; hexpiretime @h FIELDS 1 f; hpexpiretime @h FIELDS 1 f; hget @h f; \
    hmget @h f; hgetall @h; hlen @h; hexists @h f; hstrlen @h f; \
    hrandfield @h; hscan @h 0; ttl @s; pttl @s; httl @h FIELDS 1 f; hpttl @h FIELDS 1 f; \
    xpending @x g; dump @x; piccolo.dump @h redis-7.0; json.get @j; json.mget @j @no $; \
    json.type @j; json.resp @j; json.strlen @j $; json.arrindex @j $ 1; json.arrlen @j; \
    json.objkeys @j $; json.objlen @j $; piccolo.json.get @j /0; bf.exists @f a; bf.mexists @f a; \
    bf.card @f; bf.info @f; bf.debug @f; bf.scandump @f 0; piccolo.getmeta @s";

struct Scenario {
    world: World,
    /// The tags of slots that `READER` follows, or with six hosts `NEIGHBOR`.
    tags: Vec<String>,
    /// The leader of the first of them.
    leader: usize,
}

impl Scenario {
    fn new(seed: u64, hosts: usize, memory_bytes_max: usize) -> Self {
        let mut world = World::with_replicas(seed, &vec![1 + 2 * (seed % 2) as u16; hosts], 3);
        for host in &mut world.hosts {
            (host.has_local_reads, host.zone) = (true, format!("zone-{}", host.index % 3));
            host.memory = (memory_bytes_max, Policy::AllLru);
        }
        world.allow_gathering();
        start_all(&mut world, hosts);
        world.settle(120 * SECOND);
        world.network.conditions.delay_micros = (400, 600);
        world.run(2 * SECOND);
        let follower = world.hosts[if hosts > 3 { NEIGHBOR } else { READER }].instance.as_ref();
        let leader_of = |tag: &String| world.server_of(slot_of(tag.as_bytes())).expect("a leader");
        let is_followed = |tag: &String| {
            leader_of(tag) % 3 != READER
                && follower.is_some_and(|it| it.probe(slot_of(tag.as_bytes())).is_some())
        };
        let tags: Vec<_> =
            (0..9999).map(|it| format!("{{{it}}}")).filter(is_followed).take(100).collect();
        let mut it = Self { leader: leader_of(&tags[0]), world, tags };
        it.call(it.leader, DATA);
        it.request_permits();
        it
    }

    fn request_permits(&mut self) {
        self.call(READER, &self.for_all_tags("EXISTS @"));
        self.world.run(PAUSE);
    }

    fn for_all_tags(&self, commands: &str) -> String {
        self.tags.iter().map(|tag| commands.replace('@', tag)).collect::<Vec<_>>().join("; ")
    }

    /// Starts a pipeline on a new connection.
    fn send(&mut self, host: usize, commands: &str) -> usize {
        let index = self.world.add_scripted_client(host);
        let (client, commands) =
            (&mut self.world.clients[index], commands.replace('@', &self.tags[0]));
        client.workload.pipeline_depth = 1000;
        client.script.extend(commands.split("; ").map(|it| (line(it), Expected::Recorded)));
        self.world.schedule_client(index, 0);
        index
    }

    fn replies(&mut self, client: usize) -> Vec<Value> {
        let until = self.world.time.now + 20 * SECOND;
        while self.world.clients[client].in_flight() + self.world.clients[client].script.len() > 0 {
            assert!(self.world.time.now < until, "{}", self.world.describe());
            self.world.run(SECOND / 1000);
        }
        let replies = std::mem::take(&mut self.world.clients[client].replies);
        assert_eq!(replies.iter().find(|it| matches!(it, Value::Error(_))), None);
        replies
    }

    fn call(&mut self, host: usize, commands: &str) -> Vec<Value> {
        let client = self.send(host, commands);
        self.replies(client)
    }

    /// The reads at followers, and the reads that `READER` has forwarded.
    fn counts(&mut self) -> (u64, u64) {
        self.world.run(PAUSE);
        let instances = self.world.hosts.iter().filter_map(|it| it.instance.as_ref());
        let shards = instances.flat_map(|it| it.shared.iter());
        let at_followers = shards.map(|it| it.local_reads.follower_reads.get()).sum();
        let shards = self.world.instance(READER).shared.iter();
        (at_followers, shards.map(|it| it.local_reads.forwarded_reads.get()).sum())
    }

    #[track_caller]
    fn assert_follower_reads(&mut self, commands: &str, count: u64) -> Vec<Value> {
        self.request_permits();
        let (before, replies) = (self.counts().0, self.call(READER, commands));
        assert_eq!(self.counts().0 - before, count, "reads at followers in {commands}");
        replies
    }
}

/// Tests reads in the client's shard, in its siblings, and at another node of its zone.
fn at_each_follower(name: &str, test: impl Fn(Scenario)) {
    for_seeds(name, 0..1, |seed| {
        for (variant, hosts) in [(0, 3), (1, 3), (seed % 2, 6)] {
            test(Scenario::new(2 * seed + variant, hosts, 0));
        }
    });
}

#[test]
fn every_plain_read_has_an_example() {
    let all = piccolo_command::lookup::all_with_subcommands();
    let plain = all.filter(|it| is_plain_read(it.number)).map(|it| it.name);
    let examples = PLAIN_READS.split("; ").filter_map(|it| it.split(' ').next());
    assert_eq!(plain.collect::<BTreeSet<_>>(), examples.collect());
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_follower_answers_every_plain_read_as_its_leader_does() {
    at_each_follower("a_follower_answers_every_plain_read_as_its_leader_does", |mut it| {
        let replies = it.assert_follower_reads(PLAIN_READS, PLAIN_READS.split("; ").count() as u64);
        assert_eq!(replies, it.call(it.leader, PLAIN_READS));
        for (name, parts) in [("MGET", 2), ("EXISTS", 2), ("SUNION", 3)] {
            let command = format!("{name} @e {}", it.tags[1]);
            let (before, replies) = (it.counts(), it.call(READER, &command));
            let (after, is_forwarded) = (it.counts(), it.world.hosts.len() > 3);
            assert!((2..=parts).contains(&(after.0 - before.0)), "{name}: {before:?}, {after:?}");
            assert_eq!(after.1 - before.1, u64::from(is_forwarded), "{name}");
            assert_eq!(replies, it.call(it.leader, &command));
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn reads_that_need_the_leader_go_there() {
    at_each_follower("reads_that_need_the_leader_go_there", |mut it| {
        it.call(it.leader, "PFADD @p b");
        for commands in [
            "PFCOUNT @p",
            "HKEYS @h; HVALS @h",
            "TOUCH @s; OBJECT FREQ @s; OBJECT ENCODING @s",
            "XINFO CONSUMERS @x g; MEMORY USAGE @s; XREAD BLOCK 1 STREAMS @x 0",
            "MULTI; GET @s; EXEC; EVAL_RO return(redis.call('get',KEYS[1])) 1 @s",
            "WATCH @s; GET @s; MGET @s a b c",
            "HELLO 3; CLIENT TRACKING ON; GET @s; MGET @s a b c",
        ] {
            it.assert_follower_reads(commands, 0);
        }
        let client = it.send(READER, "GET @s");
        it.world.clients[client].listener_kind = ListenerKind::Cluster;
        it.world.run(PAUSE);
        assert_eq!(it.world.clients[client].total_redirects, 1, "MOVED");
        it.call(READER, "CONFIG SET notify-keyspace-events Em");
        it.assert_follower_reads("GET @no", 0);
        it.assert_follower_reads("GET @s", 1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_the_keys_that_expire_soon_are_read_at_the_leader() {
    at_each_follower("only_the_keys_that_expire_soon_are_read_at_the_leader", |mut it| {
        for (read, count) in [
            ("GET @1", 0),
            ("HGET @h f", 0),
            ("MGET @s @1", 0),
            ("SORT_RO @l GET @*", 0),
            ("GET @s; GET @no; SORT_RO @l", 3),
        ] {
            it.call(it.leader, "SET @1 v PX 900; HSETEX @h PX 900 FIELDS 1 g v; EXPIRE @s 60");
            it.assert_follower_reads(read, count);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn reads_and_writes_of_a_pipeline_keep_their_order_and_share_rounds() {
    at_each_follower(
        "reads_and_writes_of_a_pipeline_keep_their_order_and_share_rounds",
        |mut it| {
            // The follower declines the first read of the second pipeline, whose key expires soon.
            for (before, round_trips_max, commands) in [
                (0, 30, "STRLEN @n; SET @n a PX 900; STRLEN @n"),
                (1, 30, "STRLEN @n; SET @n aa; STRLEN @n"),
                (2, 500, "STRLEN @n; SET @n aaa GET; STRLEN @n"),
            ] {
                it.request_permits();
                let (start, replies) =
                    (it.world.time.now, it.call(READER, &it.for_all_tags(commands)));
                for replies in replies.chunks(3) {
                    let lengths = [replies[0].number(), replies[2].number()];
                    assert_eq!(lengths, [Some(before), Some(before + 1)], "{commands}");
                }
                let took = it.world.time.now.since(start);
                assert!(took.as_millis() < round_trips_max, "{commands} took {took:?}");
            }
        },
    );
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn pipelined_reads_never_go_back_in_time() {
    at_each_follower("pipelined_reads_never_go_back_in_time", |mut it| {
        let before = it.counts().0;
        for round in 0..100 {
            // Both keys have one length. The follower declines only the reads of one.
            let write = "MULTI; APPEND @a x; APPEND @b x; PEXPIRE @a 900; EXEC";
            let reads = ["STRLEN @b; STRLEN @a"; 20].join("; ");
            let reader = it.send(READER, &reads);
            it.world.run(Duration::from_micros(20 * round));
            it.call(it.leader, write);
            let lengths: Vec<_> = it.replies(reader).iter().map(Value::number).collect();
            assert!(lengths.is_sorted() && lengths[0] >= Some(round.cast_signed()), "{lengths:?}");
            it.world.run(SECOND / 50);
        }
        assert!(it.counts().0 > before + 50);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn overlapping_reads_of_one_slot_return_to_the_follower() {
    at_each_follower("overlapping_reads_of_one_slot_return_to_the_follower", |mut it| {
        let (before, client) = (it.counts().0, it.send(READER, "SET @s new"));
        for _ in 0..5000 {
            it.world.clients[client]
                .script
                .push_back((line(&format!("GET {}s", it.tags[0])), Expected::Any));
            it.world.schedule_client(client, 0);
            it.world.run(SECOND / 5000);
        }
        let count = it.counts().0 - before;
        assert!(count > 3000, "{count} of 5000");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_failed_replica_in_the_zone_delays_reads_only_briefly() {
    for_seeds("a_failed_replica_in_the_zone_delays_reads_only_briefly", 0..3, |seed| {
        let mut it = Scenario::new(seed, 6, 0);
        it.call(it.leader, "SETRANGE @long 300000 x");
        let reads = "GET @long; GET @long; GET @s; PFCOUNT @p";
        let expected = it.assert_follower_reads(reads, 4);
        let start = it.world.time.now;
        it.call(READER, reads);
        let usual = it.world.time.now.since(start);
        match seed % 3 {
            1 => it.world.kill(NEIGHBOR),
            0 => it.world.pause(NEIGHBOR, 3 * SECOND),
            _ => it.world.stall_shards(NEIGHBOR, 3 * SECOND),
        }
        for _ in 0..20 {
            let (start, replies) = (it.world.time.now, it.call(READER, reads));
            let took = it.world.time.now.since(start);
            assert!(replies == expected && took < usual + PAUSE, "{took:?}, not {usual:?}");
            it.world.run(PAUSE);
        }
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_follower_shares_long_values_and_copies_only_within_the_budget_of_a_turn() {
    let mut it = Scenario::new(0, 6, 0);
    it.call(it.leader, "SETRANGE @long 3000000 x");
    let shared = it.assert_follower_reads(&["GET @long"; 10].join("; "), 10);
    it.request_permits();
    let (before, copied) =
        (it.counts().0, it.call(READER, &["GETRANGE @long 0 -1"; 10].join("; ")));
    let (count, are_equal) = (it.counts().0 - before, copied == shared);
    assert!(are_equal && (1..10).contains(&count), "{count} copies at the follower");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn reads_at_followers_count_as_uses_long_before_the_memory_is_full() {
    let mut it = Scenario::new(0, 3, 64 << 20);
    for _ in 0..3 {
        it.assert_follower_reads("GET @s", 1);
    }
    let uses = it.call(it.leader, "OBJECT FREQ @s")[0].number();
    assert!(uses >= Some(3), "{uses:?}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn eviction_spares_keys_that_only_followers_read() {
    for_seeds("eviction_spares_keys_that_only_followers_read", SEEDS, |seed| {
        let (mut it, value) = (Scenario::new(seed, 3, 2 << 20), "v".repeat(1000));
        it.call(0, &it.for_all_tags(&format!("SET @read {value}; SET @unread {value}")));
        it.request_permits();
        let forwarded = it.counts().1;
        for round in 0..80 {
            let writes: Vec<_> = (0..100).map(|key| format!("SET {round}:{key} {value}")).collect();
            it.call(0, &writes.join("; "));
            it.world.run(PAUSE);
            it.call(READER, &it.for_all_tags("GET @read; EXISTS @unread"));
        }
        let forwarded = it.counts().1 - forwarded;
        let [read, unread] = ["EXISTS @read", "EXISTS @unread"].map(|command| {
            it.call(0, &it.for_all_tags(command)).iter().filter_map(Value::number).sum::<i64>()
        });
        assert!(read >= 98 && unread < 20 && forwarded < 400, "{read}, {unread}, {forwarded}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn writes_make_a_home_node_but_local_reads_do_not() {
    let mut it = Scenario::new(0, 3, 0);
    for (name, gathers) in [("GET", false), ("INCR", true)] {
        let commands: Vec<_> = (0..100).map(|key| format!("{name} {key}")).collect();
        for _ in 0..120 {
            it.call(READER, &commands.join("; "));
            it.world.run(SECOND / 4);
        }
        assert_eq!(it.world.instance(READER).node.home_node().is_some(), gathers, "{name}");
    }
}
