//! Pub/Sub on one shard.

use piccolo_core::shard::Action;

use crate::Node;

#[test]
fn a_message_reaches_the_subscribers_of_its_channel_and_of_matching_patterns() {
    let mut node = Node::new(None);
    let subscriber = node.connect();
    let confirmed = node.call(subscriber, "SUBSCRIBE news\nPSUBSCRIBE n* x*\nSSUBSCRIBE news");
    assert!(confirmed.ends_with("$10 psubscribe $2 x* :3 *3 $10 ssubscribe $4 news :1"));
    assert_eq!(node.call(node.client, "PUBLISH news a\nSPUBLISH news b\nPUBLISH y c"), ":2 :1 :0");
    assert_eq!(
        node.call(subscriber, ""),
        "*3 $7 message $4 news $1 a *4 $8 pmessage $2 n* $4 news $1 a *3 $8 smessage $4 news $1 b"
    );
    let counts = node.call(node.client, "PUBSUB CHANNELS\nPUBSUB NUMSUB news y\nPUBSUB NUMPAT");
    assert_eq!(counts, "*1 $4 news *4 $4 news :1 $1 y :0 :2");
    assert_eq!(node.call(subscriber, "RESET\nGET k"), "+RESET $-1");
    assert_eq!(node.call(node.client, "PUBLISH news a\nPUBSUB NUMPAT"), ":0 :0");
}

#[test]
fn only_a_resp3_subscriber_may_send_other_commands() {
    let mut node = Node::new(None);
    let replies = node.call(node.client, "SUBSCRIBE c\nPING\nGET k\nUNSUBSCRIBE\nUNSUBSCRIBE");
    assert!(replies.contains(":1 *2 $4 pong $0  -ERR Can't execute 'get'"), "{replies}");
    assert!(replies.ends_with("$1 c :0 *3 $11 unsubscribe $-1 :0"), "{replies}");
    node.call(node.client, "HELLO 3");
    let replies = node.call(node.client, "SUBSCRIBE c\nGET k\nPUBLISH c m");
    assert_eq!(replies, ">3 $9 subscribe $1 c :1 _ :1 >3 $7 message $1 c $1 m");
}

#[test]
fn a_transaction_reports_the_receivers_and_an_aborted_one_publishes_nothing() {
    let mut node = Node::new(None);
    let subscriber = node.connect();
    node.call(subscriber, "SUBSCRIBE c");
    for writes in ["", "SET a 1\n", "SET a 1\nSET b 1\n"] {
        let replies =
            node.call(node.client, &format!("MULTI\nPUBLISH d m\n{writes}PUBLISH c m\nEXEC"));
        assert!(replies.ends_with(&format!(":0 {}:1", "+OK ".repeat(writes.lines().count()))));
        assert_eq!(node.call(subscriber, ""), "*3 $7 message $1 c $1 m");
    }
    let aborted = node.call(node.client, "WATCH a\nSET a 2\nMULTI\nPUBLISH c m\nEXEC");
    assert!(aborted.ends_with("*-1"));
    let script = "redis.call('publish', 'c', 'm') redis.call('get', 'b') return ('x'):rep(2^29)";
    assert!(node.call(node.client, &format!("EVAL \"{script}\" 1 a")).starts_with("-LIMIT"));
    assert_eq!(node.call(subscriber, ""), "");
}

#[test]
fn the_messages_of_a_connection_stay_in_order_around_scripts() {
    let mut node = Node::new(None);
    let subscriber = node.connect();
    node.call(subscriber, "SUBSCRIBE c");
    let script = "EVAL \"return redis.call('publish', 'c', ARGV[1])\"";
    let lines = format!("{script} 1 k 1\nPUBLISH c 2\n{script} 1 k 3\nPUBLISH c 4\n{script} 0 5");
    assert_eq!(node.call(node.client, &lines), ":1 :1 :1 :1 :1");
    let expected: Vec<_> = (1..=5).map(|n| format!("*3 $7 message $1 c $1 {n}")).collect();
    assert_eq!(node.call(subscriber, ""), expected.join(" "));
}

#[test]
fn subscriptions_are_no_keys_and_survive_every_flush() {
    let mut node = Node::new(None);
    let subscriber = node.connect();
    node.call(subscriber, "SUBSCRIBE c\nPSUBSCRIBE *");
    let replies = node.call(node.client, "DBSIZE\nFLUSHALL\nSCRIPT FLUSH\nPUBLISH c m");
    assert_eq!(replies, ":0 +OK +OK :2");
}

#[test]
fn too_many_patterns_and_too_long_names_are_refused_whole() {
    let mut node = Node::new(None);
    let patterns: Vec<_> = (0..10_001).map(|number| number.to_string()).collect();
    let refusal = node.call(node.client, &format!("PSUBSCRIBE {}", patterns.join(" ")));
    assert!(refusal.starts_with("-ERR too many subscriptions"), "{refusal:.80}");
    let long = "x".repeat((16 << 10) + 1);
    for command in [format!("SUBSCRIBE a {long}"), format!("PUBLISH {long} m")] {
        assert!(node.call(node.client, &command).ends_with("is limited to 16 KiB"));
    }
    assert_eq!(node.call(node.client, "PUBSUB CHANNELS\nPUBSUB NUMPAT"), "*0 :0");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_subscriber_that_does_not_read_is_closed_and_the_others_get_everything() {
    let mut node = Node::new(None);
    let [slow, quick] = [(); 2].map(|()| node.connect());
    node.call(slow, "SUBSCRIBE c");
    node.call(quick, "SUBSCRIBE c");
    let payload = "x".repeat(200_000);
    let publish = format!("*3\n$7\nPUBLISH\n$1\nc\n${}\n{payload}", payload.len());
    let mut published = 0;
    while node.call(node.client, &publish) == ":2" {
        assert!(node.call(quick, "").ends_with(&payload));
        published += payload.len();
        assert!(published < 33 << 20);
    }
    assert!(published > 32 << 20);
    assert!(std::iter::from_fn(|| node.shard.next_action()).any(|it| it == Action::Close(slow)));
}

#[test]
fn an_expired_key_is_published_whether_a_read_or_the_sweep_finds_it() {
    for read in ["GET k", ""] {
        let mut node = Node::new(None);
        let subscriber = node.connect();
        node.call(subscriber, "SUBSCRIBE __keyevent@0__:expired");
        node.call(node.client, "CONFIG SET notify-keyspace-events Ex\nSET k v PX 10");
        node.now.wall.0 += 100;
        node.wait(100);
        node.call(node.client, read);
        assert_eq!(node.call(subscriber, ""), "*3 $7 message $22 __keyevent@0__:expired $1 k");
    }
}

#[test]
fn the_messages_of_a_script_are_copied_for_many_subscribers_over_several_turns() {
    const MESSAGES: usize = 100;
    let mut node = Node::new(None);
    let subscribers = [(); 50].map(|()| node.connect());
    for subscriber in subscribers {
        node.call(subscriber, "SUBSCRIBE c");
    }
    let script = format!("for i=1,{MESSAGES} do redis.call('publish','c',('x'):rep(9000)) end");
    node.shard.received(node.client, format!("EVAL \"{script}\" 0\r\n").as_bytes());
    while node.shard.output(subscribers[0]).is_empty() {
        node.shard.turn();
    }
    let first = node.shard.output(subscribers[0]).len();
    assert!(first < 9000 * MESSAGES / 2, "{first} bytes in one turn");
    assert_eq!(node.call(subscribers[0], "").matches("message").count(), MESSAGES);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_script_with_too_many_events_disconnects_their_subscribers_at_most_every_five_seconds() {
    let mut node = Node::new(None);
    node.call(node.client, "CONFIG SET notify-keyspace-events E$");
    let script = "for i=1,600 do redis.call('incr',KEYS[1]) end";
    // A disconnect is delayed by 400 ms, to cover all elections of one failover.
    for (wait_millis, is_closed) in [(500, true), (500, false), (5000, true)] {
        let subscriber = node.connect();
        node.call(subscriber, "SUBSCRIBE __keyevent@0__:expired");
        node.call(node.client, &format!("EVAL \"{script}\" 1 {}", "k".repeat(60_000)));
        for _ in 0..wait_millis / 100 {
            node.wait(100);
            node.call(node.client, "");
        }
        let actions: Vec<_> = std::iter::from_fn(|| node.shard.next_action()).collect();
        assert_eq!(actions.contains(&Action::Close(subscriber)), is_closed);
    }
}
