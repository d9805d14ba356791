use std::time::Duration;

use super::Timing::{Long, Short};
use super::*;
use crate::lease_grants::{LEASE, LEASE_GRANT};

fn address() -> SocketAddr {
    ([127, 0, 0, 1], 7380).into()
}

/// The heartbeat state of node 5 with these peers.
fn peers(ids: &[u128]) -> Heartbeats {
    let mut heartbeats = Heartbeats::new(NodeId(5));
    set(&mut heartbeats, ids, &[]);
    heartbeats
}

fn set(heartbeats: &mut Heartbeats, ids: &[u128], gone: &[u128]) {
    let ids = ids.iter().map(|id| (NodeId(*id), address()));
    heartbeats.set_peers(ids, |node| gone.contains(&node.0));
}

/// Simulates nodes 4 and 5 exchanging heartbeats for `millis`, with a latency of `delay` ms.
/// `is_lost` drops datagrams by number. Returns how many datagrams were sent, and for each reply
/// when it arrived and when its heartbeat was sent.
fn simulate(
    millis: u64,
    delay: u64,
    is_lost: impl Fn(usize) -> bool,
) -> (usize, Vec<(Moment, Moment)>) {
    let mut nodes = [4, 5].map(|id| Heartbeats::new(NodeId(id)));
    set(&mut nodes[0], &[5], &[]);
    set(&mut nodes[1], &[4], &[]);
    // The arrival time, the receiver, the heartbeat that it answers, and its own heartbeat.
    let mut in_flight: Vec<(u64, usize, Option<Moment>, Option<HeartbeatQuery>)> = Vec::new();
    let (mut sent, mut answers) = (0, Vec::new());
    for at in 1000..1000 + millis {
        let now = Moment(at * 1000);
        let mut outgoing = Vec::new();
        for (_, to, answer, request) in in_flight.extract_if(.., |(arrives, ..)| *arrives == at) {
            let from = NodeId(5 - to as u128);
            if let Some(answer) = answer {
                nodes[to].receive_reply(from, answer, 1, Short, now);
                answers.push((now, answer));
            }
            if let Some(request) = request {
                outgoing.push((1 - to, Some(request.sent), nodes[to].piggyback_request(from, now)));
            }
        }
        for (index, node) in nodes.iter_mut().enumerate() {
            outgoing.extend(
                node.take_due_heartbeats(now).iter().map(|it| (1 - index, None, Some(it.request))),
            );
        }
        for (to, answer, request) in outgoing {
            sent += 1;
            if !is_lost(sent) {
                in_flight.push((at + delay, to, answer, request));
            }
        }
    }
    (sent, answers)
}

#[test]
fn a_pair_needs_three_datagrams_each_four_tenths_of_a_second() {
    for delay in [1, 10, 40] {
        let (sent, _) = simulate(40_000, delay, |_| false);
        assert!((280..=310).contains(&sent), "{sent} datagrams with {delay} ms under way");
    }
}

/// No lease expires, though four datagrams in a row are lost repeatedly.
#[test]
fn an_unanswered_heartbeat_is_retried_in_time() {
    for lost in [7, 9, 11, 13] {
        let (sent, mut answers) = simulate(60_000, 2, |number| number > 4 && number % lost < 4);
        assert!(sent < 60 * 20, "{sent} datagrams: more than ten questions a second of each");
        answers.sort_by_key(|(now, _)| *now);
        answers.dedup_by_key(|(_, sent)| *sent);
        let longest = answers.windows(2).map(|pair| pair[1].0.since(pair[0].1)).max().unwrap();
        assert!(longest < LEASE, "{longest:?} from a question to the answer of a later one");
    }
}

#[test]
fn after_a_pause_each_peer_gets_one_heartbeat() {
    let mut heartbeats = peers(&[1, 9]);
    assert_eq!(heartbeats.take_due_heartbeats(Moment(60_000_000)).len(), 2);
    assert_eq!(heartbeats.take_due_heartbeats(Moment(60_000_001)).len(), 0);
    assert_eq!(heartbeats.take_due_heartbeats(Moment(90_000_000)).len(), 2);
    assert_eq!(peers(&[]).deadline(), Moment::NEVER);
}

#[test]
fn epochs_continue_for_a_peer_that_may_return() {
    let mut heartbeats = peers(&[1, 2]);
    let node = NodeId(1);
    let lease = Arc::clone(&heartbeats.leases.by_peer[&node]);
    assert_eq!(heartbeats.receive_heartbeat(node, true, Moment(1000)), Some(1));
    assert!(lease.granted_to_peer.withdraw(1, 2000));
    set(&mut heartbeats, &[2], &[]);
    assert_eq!(heartbeats.receive_heartbeat(node, true, Moment(1000)), None, "it counts no more");
    set(&mut heartbeats, &[1, 2], &[]);
    assert_eq!(heartbeats.receive_heartbeat(node, true, Moment(1000)), Some(2));
    set(&mut heartbeats, &[2], &[1]);
    assert!(heartbeats.leases().get(node).is_none(), "it never comes back");
}

#[test]
fn a_new_epoch_is_reported_once_and_only_from_a_valid_reply() {
    let mut heartbeats = peers(&[1]);
    let (node, sent) = (NodeId(1), Moment(1_000_000));
    assert!(heartbeats.receive_reply(node, sent, 3, Short, sent));
    assert!(!heartbeats.receive_reply(node, sent, 3, Short, sent));
    assert!(!heartbeats.receive_reply(node, sent, 2, Short, sent));
    assert!(!heartbeats.receive_reply(node, sent + LEASE, 4, Short, sent));
    assert!(!heartbeats.receive_reply(NodeId(9), sent, 4, Short, sent), "nobody that counts");
    assert_eq!(heartbeats.leases().get(node).unwrap().valid_until(3), sent + LEASE);
}

/// The next heartbeat to node 1, at the time it is due.
fn next_heartbeat(heartbeats: &mut Heartbeats) -> HeartbeatQuery {
    loop {
        if let [heartbeat] =
            heartbeats.take_due_heartbeats(heartbeats.deadline().max(Moment(1_000_000)))[..]
        {
            return heartbeat.request;
        }
    }
}

#[test]
fn a_lease_is_requested_only_from_a_peer_that_replies() {
    let mut heartbeats = peers(&[1]);
    let node = NodeId(1);
    let first = next_heartbeat(&mut heartbeats);
    assert!(!first.asks, "nothing is known of it");
    assert_eq!(heartbeats.receive_heartbeat(node, false, first.sent), Some(0));
    assert_eq!(heartbeats.leases().get(node).unwrap().granted_to_peer.get(), (0, 0));
    assert!(
        !heartbeats.receive_reply(node, first.sent, 0, Short, first.sent),
        "heard is not supported"
    );
    let second = next_heartbeat(&mut heartbeats);
    assert!(second.asks && second.sent.since(first.sent) == Duration::from_millis(100));
    while next_heartbeat(&mut heartbeats).asks {}
    assert_eq!(
        next_heartbeat(&mut heartbeats).sent.since(first.sent),
        LEASE_GRANT + Duration::from_millis(100)
    );
}

#[test]
fn a_report_is_resent_until_confirmed_and_again_after_an_outage() {
    let mut heartbeats = peers(&[1]);
    let answer = |heartbeats: &mut Heartbeats, request: HeartbeatQuery| {
        heartbeats.receive_reply(NodeId(1), request.sent, 1, Short, request.sent);
    };
    heartbeats.on_new_report(false);
    for carries_report in [true, false, false] {
        let heartbeat = next_heartbeat(&mut heartbeats);
        assert_eq!(heartbeat.has_report, carries_report);
        answer(&mut heartbeats, heartbeat);
    }
    heartbeats.on_new_report(false);
    assert!(next_heartbeat(&mut heartbeats).has_report);
    let again = next_heartbeat(&mut heartbeats);
    assert!(again.has_report, "the first one was lost");
    answer(&mut heartbeats, again);
    let known = next_heartbeat(&mut heartbeats);
    assert!(!known.has_report);
    while next_heartbeat(&mut heartbeats).asks {}
    assert!(next_heartbeat(&mut heartbeats).has_report, "it may have forgotten");
}

#[test]
fn an_urgent_report_is_sent_at_the_retry_interval() {
    let mut heartbeats = peers(&[1]);
    let answer = |heartbeats: &mut Heartbeats, request: HeartbeatQuery| {
        heartbeats.receive_reply(NodeId(1), request.sent, 1, Short, request.sent);
    };
    for _ in 0..3 {
        let heartbeat = next_heartbeat(&mut heartbeats);
        answer(&mut heartbeats, heartbeat);
    }
    let heartbeat = next_heartbeat(&mut heartbeats);
    answer(&mut heartbeats, heartbeat);
    heartbeats.on_new_report(true);
    let urgent_heartbeat = next_heartbeat(&mut heartbeats);
    assert!(
        urgent_heartbeat.has_report
            && urgent_heartbeat.sent.since(heartbeat.sent) == Duration::from_millis(100)
    );
    answer(&mut heartbeats, urgent_heartbeat);
    assert!(
        next_heartbeat(&mut heartbeats).sent.since(urgent_heartbeat.sent)
            > Duration::from_millis(300)
    );
}

#[test]
fn a_lease_is_as_long_as_its_reply_says_whatever_the_holder_grants() {
    let (node, sent) = (NodeId(1), Moment(1_000_000));
    for (granted, held) in [(Long, Short), (Short, Long)] {
        let mut heartbeats = peers(&[1]);
        heartbeats.set_modes(sent, |_| granted, |_| false);
        heartbeats.receive_heartbeat(node, true, sent);
        heartbeats.receive_reply(node, sent, 1, held, sent);
        let lease = heartbeats.leases().get(node).unwrap();
        assert_eq!(lease.valid_until(1), sent + held.lease());
        assert_eq!(lease.granted_until(), sent + granted.grant());
    }
}

#[test]
fn a_passive_peer_becomes_silent_only_after_it_has_missed_heartbeats() {
    let (mut heartbeats, node) = (peers(&[1]), NodeId(1));
    let silent_at = |heartbeats: &mut Heartbeats, now| {
        heartbeats.set_modes(now, |_| Long, |_| true);
        heartbeats.leases().get(node).unwrap().silent_at()
    };
    let start = next_heartbeat(&mut heartbeats).sent;
    heartbeats.receive_heartbeat(node, true, start);
    heartbeats.receive_reply(node, start, 0, Short, start);
    assert_eq!(silent_at(&mut heartbeats, start), Moment::NEVER);
    let missed = next_heartbeat(&mut heartbeats);
    assert!(missed.has_report && !missed.asks);
    assert_eq!(silent_at(&mut heartbeats, missed.sent), Moment::NEVER);
    let later = missed.sent + Long.grant();
    assert_eq!(silent_at(&mut heartbeats, later), later + Long.grant());
}
