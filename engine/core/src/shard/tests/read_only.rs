//! The setting `read-only`, and the query that confirms it.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_store::slot_set::SlotSet;

use super::cluster::{A, B, C, Cluster, replies, requests, slot};
use super::messaging::{call, read, submit};
use super::transactions::{self, begin_increments};
use crate::shard::context::settings::PipelineOrder;
use crate::shard::features::read_only::{check, marked_slots};
use crate::shard::protocol::encode_command;
use crate::shard::testing::{connect, exchange, pair};
use crate::shard::{ConnectionId, Shard};
use crate::users::ReadOnlySetting;

const ON: ReadOnlySetting = ReadOnlySetting { changed_at_millis: 7, is_on: true };
const OFF: ReadOnlySetting = ReadOnlySetting { changed_at_millis: 8, is_on: false };
const QUERY: &str = "PICCOLO.BACKUP GET READ-ONLY";
const LIBRARY: &str = "#!lua name=l\n\
    redis.register_function('write', function(keys) return redis.call('incr', keys[1]) end)\n\
    redis.register_function{function_name='read', flags={'no-writes'}, \
    callback=function(keys) return redis.call('get', keys[1]) end}";

/// A node of two shards. The key `k1` is in the first shard, `k` in the second.
struct Node {
    shards: [Shard; 2],
    client: ConnectionId,
    now: Now,
}

impl Node {
    fn new() -> Self {
        let now = Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) };
        let mut shards = pair(now);
        Self { client: connect(&mut shards[0]), shards, now }
    }

    fn wait(&mut self, millis: u64) {
        self.now.moment = self.now.moment + Duration::from_millis(millis);
        self.now.wall.0 += millis;
        self.shards.iter_mut().for_each(|shard| shard.set_now(self.now));
        exchange(&mut self.shards);
    }

    /// Sends words that are separated by `|` if there is one, or else by spaces.
    fn send(&mut self, client: ConnectionId, line: &str) {
        let words = line.split(if line.contains('|') { '|' } else { ' ' }).map(str::as_bytes);
        self.shards[0].received(client, &encode_command(&words.collect::<Vec<_>>()));
    }

    fn reply(&mut self, client: ConnectionId) -> String {
        let is_answered = (0..1000).any(|_| {
            self.wait(1);
            !self.shards[0].output(client).is_empty()
        });
        assert!(is_answered);
        let reply = String::from_utf8_lossy(self.shards[0].output(client)).into_owned();
        self.shards[0].sent(client, self.shards[0].output(client).len());
        reply.trim_end().replace("\r\n", " ")
    }

    fn call(&mut self, line: &str) -> String {
        self.send(self.client, line);
        self.reply(self.client)
    }

    #[track_caller]
    fn run(&mut self, lines: &[&str]) {
        for line in lines {
            let reply = self.call(line);
            assert!(!reply.contains("-READONLY") && !reply.starts_with('-'), "{line}: {reply}");
        }
    }

    fn set(&mut self, value: &str) {
        assert_eq!(self.call(&format!("CONFIG SET read-only {value}")), "+OK");
    }

    fn marker_count(&self) -> usize {
        let count = |Shard { slots, env, .. }: &Shard| {
            slots.partition.slots().filter_map(|it| slots.marker(&env.context, it)).count()
        };
        self.shards.iter().map(count).sum()
    }
}

#[track_caller]
fn assert_refused(reply: &str) {
    assert!(reply.starts_with("-READONLY") && reply.contains("read-only no"), "{reply}");
}

fn adopt(cluster: &mut Cluster, node: NodeId, setting: ReadOnlySetting) {
    let shard = cluster.shard(node);
    shard.slots.adopt_read_only(&mut shard.env.context, setting);
}

/// Has `node` store markers, and returns its slots with a durable one.
fn mark(cluster: &mut Cluster, node: NodeId) -> SlotSet {
    let shard = cluster.shard(node);
    let slots = marked_slots(&mut shard.slots, &mut shard.env, ON.changed_at_millis, true);
    SlotSet::from_bitmap(&slots.unwrap())
}

/// The answer of the leader `A` to a node that cannot ask the `absent` members.
fn check_without(cluster: &mut Cluster, absent: &[NodeId]) -> ShardMessage {
    let Shard { clients, slots, env, .. } = cluster.shard(A);
    check(&mut clients.io(slots, env), ON.changed_at_millis, false, absent)
}

/// Waits until every acknowledgment is due, and returns whether `A` would then wait for `C`.
fn is_pop_holder(cluster: &mut Cluster) -> bool {
    (0..4).for_each(|_| cluster.wait(Duration::from_secs(1)));
    check_without(cluster, &[B, C]) == ShardMessage::PopHolders(vec![C])
}

#[test]
fn every_kind_of_write_is_refused_until_the_setting_is_off() {
    let (node, load) = (&mut Node::new(), format!("FUNCTION|LOAD|REPLACE|{LIBRARY}"));
    node.run(&["MSET k 1 k1 1", "RPUSH list a", "XGROUP CREATE s g $ MKSTREAM", &load]);
    node.set("yes");
    for line in [
        "SET k 2",
        "SET k1 2",
        "MSET k 2 k1 2",
        "DEL k k1",
        "RENAME k k1",
        "COPY k k1 REPLACE",
        "EXPIRE k 1",
        "SWAPDB 16 17",
        "FLUSHALL",
        "BLPOP list 0",
        "BLPOP k2 k3 0",
        "BLMOVE list k2 LEFT LEFT 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        "MIGRATE localhost 1 k 0 1",
        "EVAL|return redis.call('incr', KEYS[1])|1|k",
        "EVAL|return redis.call('incr', KEYS[1])|1|k1",
        "EVAL|redis.call('get', KEYS[1]) return redis.call('incr', KEYS[2])|2|k|k1",
        "EVAL|#!lua\nreturn 1|1|k",
        "FCALL write 1 k",
        "FUNCTION FLUSH",
        &load.replace("incr", "decr"),
    ] {
        let reply = node.call(line);
        assert!(reply.starts_with("-READONLY"), "{line}: {reply}");
        assert_refused(&reply);
    }
    assert_eq!(node.call("MGET k k1"), "*2 $1 1 $1 1");
    node.set("no");
    assert_eq!([node.call("FCALL write 1 k"), node.call("INCR k1")], [":2"; 2]);
}

#[test]
fn a_write_that_outlasts_the_pause_of_a_final_save_is_closed_without_a_reply() {
    for line in ["SET k 2", "MSETNX k 2 k1 2", "BLPOP k 0", "EVAL redis.call('incr',KEYS[1]) 1 k"] {
        let node = &mut Node::new();
        node.send(node.client, "PING");
        node.send(node.client, line);
        node.shards[0].turn();
        for Shard { slots, env, .. } in &mut node.shards {
            env.context.node_state().rdb.set_pauses_writes(true);
            env.context.node_state().rdb.set_refuses_writes(true);
            slots.update_read_only(&mut env.context);
        }
        (0..100).for_each(|_| node.wait(1));
        assert_eq!(node.reply(node.client), "+PONG", "{line}");
        let connection = node.shards[0].clients.connections.get(node.client);
        let is_closed = connection.is_none_or(|it| it.is_closing && !it.awaits_replies());
        // A transaction checks the pause again, and so waits.
        assert_eq!(is_closed, !line.starts_with("MSETNX"), "{line}");
        node.client = connect(&mut node.shards[0]);
        assert_eq!(node.call("EXISTS k k1"), ":0", "{line}");
    }
}

#[test]
fn a_transaction_fails_whether_its_write_was_queued_before_or_after_the_change() {
    let node = &mut Node::new();
    let early = connect(&mut node.shards[0]);
    for line in ["MULTI", "SET k 1", "SET k1 1"] {
        node.send(early, line);
        node.reply(early);
    }
    node.set("yes");
    node.send(early, "EXEC");
    assert!(node.reply(early).contains("READONLY"));
    node.run(&["MULTI"]);
    assert_refused(&node.call("SET k 1"));
    assert!(node.call("EXEC").starts_with("-EXECABORT"));
    assert_eq!(node.call("DBSIZE"), ":0");
}

#[test]
fn reads_messages_and_expiry_continue_and_change_no_value() {
    let node = &mut Node::new();
    let load = format!("FUNCTION|LOAD|{LIBRARY}");
    node.run(&["MSET k 1 k1 1", "PFADD {k}h a b", "SET {k}brief 1 PX 5000", &load]);
    let sketch = node.call("DUMP {k}h");
    node.set("yes");
    assert_ne!(node.call(QUERY), ":0");
    node.run(&["WATCH k", "MULTI", "GET {k}brief", "GET k1", "PFCOUNT {k}h", "PUBLISH c m"]);
    // The transaction finds the key before a sweep does.
    node.now.wall.0 += 5000;
    assert_eq!(node.call("EXEC"), "*4 $-1 $1 1 :2 :0");
    node.run(&[
        "PFCOUNT {k}h",
        "EVAL|return redis.call('get', KEYS[1])|1|k",
        "EVAL|return redis.call('get', KEYS[1]) + redis.call('get', KEYS[2])|2|k|k1",
        "EVAL|return redis.call('publish', 'c', 'm')|0",
        "FCALL read 1 k",
        "XREAD BLOCK 1 STREAMS s 0",
        "SCRIPT|LOAD|return 1",
        "SCRIPT FLUSH",
        "ACL SETUSER anna",
    ]);
    assert_eq!(node.call("DUMP {k}h"), sketch);
    assert!(node.call("INFO cluster").contains("piccolo_read_only:1"));
    let subscriber = connect(&mut node.shards[0]);
    node.send(subscriber, "SUBSCRIBE c");
    assert!(node.reply(subscriber).ends_with(":1"));
    assert_eq!(node.call("PUBLISH c m"), ":1");
}

#[test]
fn blocked_writers_are_woken_with_the_error_and_blocked_readers_stay() {
    let node = &mut Node::new();
    node.run(&["XGROUP CREATE s g $ MKSTREAM"]);
    let [reader, writers @ ..] = [
        "XREAD BLOCK 0 STREAMS s $",
        "BLPOP k 0",
        "BZPOPMIN k1 k2 k3 0",
        "BLMOVE k k1 LEFT LEFT 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
    ]
    .map(|line| {
        let client = connect(&mut node.shards[0]);
        node.send(client, line);
        (0..10).for_each(|_| node.wait(1));
        client
    });
    node.set("yes");
    for writer in writers {
        assert_refused(&node.reply(writer));
    }
    node.set("no");
    node.run(&["XADD s 1-1 f v"]);
    assert!(node.reply(reader).contains("1-1"));
}

#[test]
fn nothing_is_evicted() {
    let node = &mut Node::new();
    node.run(&["SETRANGE k 900000 x", "SETRANGE k1 900000 x"]);
    node.set("yes");
    node.run(&["CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru", "STRLEN k"]);
    (0..5).for_each(|_| node.wait(100));
    assert_eq!(node.call("DBSIZE"), ":2");
    node.set("no");
    (0..5).for_each(|_| node.wait(100));
    assert_ne!(node.call("DBSIZE"), ":2");
}

#[test]
fn the_query_has_another_number_after_the_setting_was_off() {
    let node = &mut Node::new();
    assert_eq!(node.call(QUERY), ":0");
    node.set("yes");
    let first = node.call(QUERY);
    assert_eq!(node.marker_count(), usize::from(Slot::COUNT));
    node.set("yes");
    assert!(first != ":0" && node.call(QUERY) == first, "{first}");
    node.set("no");
    assert_eq!(node.call(QUERY), ":0");
    node.set("yes");
    assert!(![":0", &first].contains(&&*node.call(QUERY)));
    node.set("no");
    (0..5).for_each(|_| node.wait(100));
    assert_eq!(node.marker_count(), 0);
}

#[test]
fn the_query_waits_until_a_popped_element_is_delivered_or_put_back() {
    let node = &mut Node::new();
    node.run(&["RPUSH k job"]);
    let worker = connect(&mut node.shards[0]);
    node.send(worker, "BLPOP k 0");
    (0..10).for_each(|_| node.wait(1));
    node.set("yes");
    assert!(!node.shards[0].output(worker).is_empty());
    node.send(node.client, QUERY);
    (0..10).for_each(|_| node.wait(10));
    assert_eq!(node.marker_count(), 0);
    node.shards[0].closed(worker);
    assert_ne!(node.reply(node.client), ":0");
    assert_eq!(node.call("LLEN k"), ":1");
}

#[test]
fn a_backup_does_not_have_the_setting() {
    let node = &mut Node::new();
    node.set("yes");
    assert_eq!(node.call("CONFIG GET read-only"), "*2 $9 read-only $3 yes");
    assert!(!node.call("PICCOLO.BACKUP GET SETTINGS").contains("read-only"));
}

#[test]
fn a_new_leader_that_has_missed_the_setting_obeys_a_committed_marker() {
    let cluster = &mut Cluster::new();
    adopt(cluster, A, ON);
    cluster.pause(requests(A, B));
    for _ in 0..2 {
        assert!(mark(cluster, A).is_empty());
        cluster.run();
    }
    cluster.resume(requests(A, B));
    assert!(mark(cluster, A).contains(slot()));
    cluster.transfer(A, B);
    let client = cluster.client(B);
    assert_refused(&call(cluster, client, "SET k 1"));
    adopt(cluster, B, OFF);
    assert_eq!(call(cluster, client, "SET k 1"), "+OK");
}

#[test]
fn a_new_leader_that_knows_a_later_change_ignores_a_marker() {
    let cluster = &mut Cluster::new();
    adopt(cluster, A, ON);
    mark(cluster, A);
    adopt(cluster, B, OFF);
    cluster.transfer(A, B);
    let client = cluster.client(B);
    assert_eq!(call(cluster, client, "SET k 1"), "+OK");
}

/// The coordinator never learns the setting.
#[test]
fn a_slot_is_marked_only_after_its_last_write_at_any_step_of_a_transaction() {
    let mut outcomes = Vec::new();
    for rounds in 0..10 {
        let cluster = &mut transactions::cluster();
        let client = begin_increments(cluster, B, "b", rounds);
        let leaders = [(A, slot()), (C, slot_of(b"b"))];
        let key_count = |cluster: &mut Cluster, (node, slot)| {
            cluster.shard(node).slots.key_count(slot, Database::FIRST)
        };
        let mut at_marker = [None; 2];
        for _ in 0..20 {
            for (count, (node, slot)) in at_marker.iter_mut().zip(leaders) {
                adopt(cluster, node, ON);
                mark(cluster, node);
                let shard = cluster.shard(node);
                if shard.slots.marker(&shard.env.context, slot).is_some() {
                    count.get_or_insert(key_count(cluster, (node, slot)));
                }
            }
            cluster.run_round();
            cluster.advance_clock(Duration::from_millis(5));
        }
        let has_committed = read(cluster, client) == "*2 :1 :1";
        let expected = [Some(usize::from(has_committed)); 2];
        assert_eq!(at_marker, expected, "{rounds}");
        assert_eq!(leaders.map(|it| Some(key_count(cluster, it))), expected, "{rounds}");
        outcomes.push(has_committed);
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

#[test]
fn a_pop_whose_answer_was_lost_still_reaches_its_client() {
    let cluster = &mut Cluster::new();
    let client = cluster.client(C);
    assert_eq!(call(cluster, client, "RPUSH k job"), ":1");
    cluster.pause(replies(A, C));
    submit(cluster, client, "BLPOP k 0");
    cluster.run();
    for node in [A, B, C] {
        adopt(cluster, node, ON);
    }
    cluster.break_link(C, A);
    assert_eq!(read(cluster, client), "*2 $1 k $3 job");
}

#[test]
fn an_absent_member_is_awaited_until_its_popped_element_is_delivered_or_put_back() {
    for is_delivered in [false, true] {
        let cluster = &mut Cluster::new();
        let worker = cluster.client(C);
        assert_eq!(call(cluster, worker, "RPUSH k job"), ":1");
        submit(cluster, worker, "BLPOP k 0");
        cluster.run();
        adopt(cluster, A, ON);
        assert!(is_pop_holder(cluster));
        if is_delivered {
            assert_eq!(read(cluster, worker), "*2 $1 k $3 job");
        } else {
            cluster.disconnect(worker);
        }
        assert!(!is_pop_holder(cluster));
        let reader = cluster.client(A);
        assert_eq!(call(cluster, reader, "LLEN k"), if is_delivered { ":0" } else { ":1" });
    }
}

#[test]
fn an_absent_member_is_not_awaited_for_a_slot_that_has_its_marker() {
    let cluster = &mut Cluster::new();
    let worker = cluster.client(C);
    assert_eq!(call(cluster, worker, "RPUSH k job"), ":1");
    assert_eq!(call(cluster, worker, "BLPOP k 0"), "*2 $1 k $3 job");
    cluster.pause(requests(C, A));
    adopt(cluster, A, ON);
    assert!(is_pop_holder(cluster));
    mark(cluster, A);
    assert!(!is_pop_holder(cluster));
}

#[test]
fn a_client_that_does_not_read_its_popped_element_is_disconnected() {
    let node = &mut Node::new();
    node.run(&["RPUSH k job"]);
    let worker = connect(&mut node.shards[0]);
    node.send(worker, "BLPOP k 0");
    node.set("yes");
    (0..25).for_each(|_| node.wait(100));
    assert_ne!(node.call(QUERY), ":0");
    assert_eq!(node.call("LLEN k"), ":1");
}

#[test]
fn a_refused_addition_cancels_the_removal_that_follows_it_in_a_pipeline() {
    let cluster = &mut transactions::cluster();
    let client = cluster.client(B);
    assert_eq!(call(cluster, client, "RPUSH b job"), ":1");
    // The leader of `b` has not heard of the setting.
    adopt(cluster, A, ON);
    submit(cluster, client, "LPUSH k job");
    let replies = call(cluster, client, "LREM b 1 job");
    assert_eq!(replies.matches("-READONLY").count(), 2, "{replies}");
    assert_eq!(call(cluster, client, "LLEN b"), ":1");
}

#[test]
fn a_refused_addition_cancels_a_removal_in_another_shard_of_a_single_node() {
    let node = &mut Node::new();
    node.run(&["RPUSH k job"]);
    let first = &mut node.shards[0];
    first.slots.adopt_read_only(&mut first.env.context, ON);
    let pipeline: [&[&[u8]]; 2] = [&[b"LPUSH", b"k1", b"job"], &[b"LREM", b"k", b"1", b"job"]];
    first.received(node.client, &pipeline.map(encode_command).concat());
    (0..10).for_each(|_| node.wait(1));
    let replies = node.reply(node.client);
    assert_eq!(replies.matches("-READONLY").count(), 2, "{replies}");
    assert_eq!(node.call("LLEN k"), ":1");
}

#[test]
fn a_refused_write_cancels_no_later_read_of_its_pipeline() {
    const SCRIPT: &str = "EVAL_RO return(redis.call('llen',KEYS[1])) 1 b";
    const DECLARED: &str = "EVAL #!lua\tflags=no-writes\nreturn(redis.call('llen',KEYS[1])) 1 b";
    for order in [PipelineOrder::AcquireRelease, PipelineOrder::Strict] {
        for (lines, expected) in [
            (&["LLEN b"][..], ":1"),
            (&[SCRIPT], ":1"),
            (&[DECLARED], ":1"),
            (&["MULTI", DECLARED, "EXEC"], "*1 :1"),
            (&["EVAL return(redis.call('lpop',KEYS[1])) 1 b", "LLEN b"], "CONFIG SET. :1"),
            (&["PFCOUNT {b}h"], ":0"),
            (&["MULTI", "PFCOUNT {b}h", "EXEC"], "*1 :0"),
            (&["MULTI", "LLEN b", "LLEN k", "EXEC"], "*2 :1 :0"),
            (&["MULTI", SCRIPT, "EXEC"], "*1 :1"),
            (&["MULTI", "LLEN k", "LPOP b", "EXEC", "LLEN b"], "CONFIG SET. :1"),
        ] {
            let cluster = &mut transactions::cluster();
            cluster.shard(B).env.context.settings.pipeline_order = order;
            let client = cluster.client(B);
            assert_eq!(call(cluster, client, "RPUSH b job"), ":1");
            adopt(cluster, A, ON);
            submit(cluster, client, "LPUSH k job");
            for line in lines {
                submit(cluster, client, line);
            }
            cluster.run();
            let replies = read(cluster, client);
            assert_refused(&replies);
            assert!(replies.ends_with(expected), "{order:?} {lines:?}: {replies}");
        }
    }
}
