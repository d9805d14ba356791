//! Blocking commands on one shard.

use crate::Node;

#[test]
fn waiters_are_served_in_order_and_before_a_newcomer() {
    let mut node = Node::new(None);
    let [first, second, producer] = [(); 3].map(|()| node.connect());
    assert_eq!(node.call(first, "BLPOP a b 0\nPING"), "");
    node.wait(1);
    assert_eq!(node.call(second, "BLPOP b 0"), "");
    assert!(node.call(producer, "INFO clients").contains("blocked_clients:2"));
    assert_eq!(node.call(producer, "RPUSH b x y\nBLPOP b 0"), ":2");
    assert_eq!(node.call(first, ""), "*2 $1 b $1 x +PONG");
    assert_eq!(node.call(second, ""), "*2 $1 b $1 y");
}

#[test]
fn keys_of_several_slots_are_tried_in_the_order_given() {
    let mut node = Node::new(None);
    let replies = node.call(node.client, "RPUSH c 3\nRPUSH b 2\nBRPOP a b c 0\nBRPOP a b c 0");
    assert_eq!(replies, ":1 :1 *2 $1 b $1 2 *2 $1 c $1 3");
}

#[test]
fn a_wait_ends_at_its_timeout_and_leaves_later_elements_alone() {
    let mut node = Node::new(None);
    assert_eq!(node.call(node.client, "BLPOP a b 0.3"), "");
    node.wait(299);
    assert_eq!(node.call(node.client, ""), "");
    node.wait(1);
    assert_eq!(node.call(node.client, "RPUSH a x\nLLEN a"), "*-1 :1 :1");
}

#[test]
fn an_invalid_timeout_is_refused_in_one_slot_and_across_slots() {
    for (command, why) in [
        ("BLPOP a soon", "not a float or out of range"),
        ("BLPOP a b nan", "not a float or out of range"),
        ("BZMPOP -1 2 a b MIN", "negative"),
        ("BRPOPLPUSH a a 1e300", "out of range"),
        ("XREAD BLOCK 0.5 STREAMS a $", "not an integer or out of range"),
    ] {
        let mut node = Node::new(None);
        assert_eq!(node.call(node.client, command), format!("-ERR timeout is {why}"));
    }
}

#[test]
fn nothing_waits_inside_a_transaction_or_a_script() {
    let mut node = Node::new(None);
    let replies = node.call(node.client, "RPUSH b x\nMULTI\nBLPOP a b 0\nBLPOP a b 0\nEXEC");
    assert_eq!(replies, ":1 +OK +QUEUED +QUEUED *2 *2 $1 b $1 x *-1");
    assert_eq!(node.call(node.client, "EVAL \"return redis.call('blpop', 'a', 0)\" 0"), "$-1");
}

#[test]
fn an_element_that_a_transaction_pushes_and_deletes_wakes_no_client() {
    let mut node = Node::new(None);
    let other = node.connect();
    node.call(node.client, "BLPOP a 0");
    node.call(other, "MULTI\nRPUSH a x\nDEL a\nSET a text\nEXEC");
    assert_eq!(node.call(node.client, ""), "");
    node.call(other, "RPUSH {a}2 y\nRENAME {a}2 a");
    assert_eq!(node.call(node.client, ""), "*2 $1 a $1 y");
}

#[test]
fn a_moved_element_wakes_the_waiter_of_its_destination() {
    let mut node = Node::new(None);
    let [mover, consumer] = [(); 2].map(|()| node.connect());
    node.call(mover, "BLMOVE {q}a {q}b LEFT RIGHT 0");
    node.call(consumer, "BLPOP {q}b 0");
    node.call(node.client, "RPUSH {q}a x");
    assert_eq!([mover, consumer].map(|it| node.call(it, "")), ["$1 x", "*2 $4 {q}b $1 x"]);
}

#[test]
fn xread_waits_for_entries_after_those_of_its_first_read_in_any_slot() {
    let mut node = Node::new(None);
    let reader = node.connect();
    node.call(node.client, "XADD a 1 f v\nXADD b 1 f v");
    assert_eq!(node.call(reader, "XREAD BLOCK 0 STREAMS a b $ $"), "");
    node.call(node.client, "XADD b 2 f v");
    assert_eq!(node.call(reader, ""), "*1 *2 $1 b *1 *2 $3 2-0 *2 $1 f $1 v");
    assert!(node.call(reader, "XREAD COUNT 1 STREAMS a b 0 0").starts_with("*2 *2 $1 a *1"));
}

#[test]
fn one_consumer_of_a_group_gets_an_entry_and_the_others_get_the_error_of_a_deleted_stream() {
    let mut node = Node::new(None);
    let consumers = [(); 3].map(|()| node.connect());
    node.call(node.client, "XGROUP CREATE s g $ MKSTREAM");
    for consumer in consumers {
        node.wait(1);
        assert_eq!(node.call(consumer, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"), "");
    }
    node.call(node.client, "XADD s 1 f v");
    assert_eq!(consumers.map(|it| node.call(it, "").is_empty()), [false, true, true]);
    node.call(node.client, "DEL s");
    assert!(consumers[1..].iter().all(|it| node.call(*it, "").starts_with("-NOGROUP")));
}

#[test]
fn client_unblock_ends_a_wait_with_null_or_an_error() {
    let mut node = Node::new(None);
    let waiter = node.connect();
    let id = node.call(waiter, "CLIENT ID")[1..].to_owned();
    for (reason, reply) in
        [("", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")]
    {
        assert_eq!(node.call(node.client, &format!("CLIENT UNBLOCK {id}")), ":0");
        node.call(waiter, "BZPOPMIN a b 0");
        assert!(node.call(node.client, &format!("CLIENT LIST ID {id}")).contains(" flags=b "));
        assert_eq!(node.call(node.client, &format!("CLIENT UNBLOCK {id} {reason}")), ":1");
        assert_eq!(node.call(waiter, ""), reply);
    }
}

#[test]
fn elements_whose_replies_are_not_written_return_in_order_with_their_scores_and_expiry() {
    for protocol in [2, 3] {
        let mut node = Node::new(None);
        let (client, check) = (node.connect(), "LRANGE l 0 -1\nPTTL l\nZRANGE z 0 -1 WITHSCORES");
        node.call(node.client, "RPUSH l a b c d e\nPEXPIRE l 5000\nZADD z 0.1 a -inf b 3 c");
        node.call(client, &format!("HELLO {protocol}\nBLPOP l 0"));
        let before = node.call(node.client, check);
        let pops = "BRPOP l 0\r\nBLMPOP 0 1 l LEFT COUNT 9\r\nBZPOPMIN z 0\r\n\
            BZMPOP 0 1 z MAX COUNT 9\r\n";
        node.shard.received(client, pops.as_bytes());
        assert_eq!(node.call(node.client, "EXISTS l z"), ":0");
        node.shard.sent(client, 3);
        assert!(node.shard.received_eof(client));
        node.shard.turn();
        assert_eq!(node.call(node.client, check), before);
    }
}

#[test]
fn a_client_that_has_sent_eof_gets_its_earlier_replies_but_no_element() {
    for eof_comes_with_the_command in [false, true] {
        let mut node = Node::new(None);
        let client = node.connect();
        node.shard.received(client, b"PING\r\nBLPOP a 0\r\nPING\r\n");
        if !eof_comes_with_the_command {
            node.shard.turn();
        }
        node.shard.received_eof(client);
        assert_eq!(node.call(node.client, "RPUSH a x"), ":1");
        assert_eq!(node.send_as(client, ""), ("+PONG\n".into(), true));
        assert_eq!(node.call(node.client, "LLEN a"), ":1");
    }
}

#[test]
fn a_command_on_too_many_slots_is_refused() {
    let mut node = Node::new(None);
    let keys: Vec<_> = (0..5000).map(|number| number.to_string()).collect();
    let refusal = node.call(node.client, &format!("BLPOP {} 0", keys.join(" ")));
    assert!(refusal.starts_with("-ERR the keys are spread over more than 4096"), "{refusal:.80}");
}
