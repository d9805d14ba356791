//! Tests that gossip's collections are bounded, and of what happens at each limit.

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::Action;
use crate::bootstrap::BOOTSTRAP_NODES_MAX;
use crate::failure_detector::probes::EXTRA_PINGS_MAX;
use crate::gossip::merge::Source;
use crate::indirect_probe::RELAYS_MAX;
use crate::member::tests::{bootstrap_node, member, single_node_cluster};
use crate::member::{Member, State};
use crate::name_checks::NAME_CHECKS_MAX;
use crate::protocol::message::{Ballot, Join};

#[test]
fn relayed_and_extra_pings_drop_the_oldest_at_the_limit() {
    let mut gossip = single_node_cluster("me");
    let address = member("x", 1).peer;
    for number in 0..RELAYS_MAX.max(EXTRA_PINGS_MAX) as u32 + 50 {
        gossip.relay(Moment(1), (address, NodeId(2), number), NodeId(3), address);
        gossip.ping(Moment(1), address, NodeId(3));
    }
    assert_eq!(gossip.probing.relays.len(), RELAYS_MAX);
    assert_eq!(gossip.probing.extra_pings(), EXTRA_PINGS_MAX);
}

/// Otherwise a flapping member gets one entry per return, and delays the probes of the others.
#[test]
fn a_flapping_member_is_in_the_probe_round_once() {
    let mut gossip = single_node_cluster("me");
    for number in 0..=200 {
        let state = if number % 2 == 0 { State::Alive } else { State::Dead };
        let update = Member { incarnation: number / 2, state, ..member("x", 1) };
        gossip.merge(Moment(1), NodeId(9), vec![update], Source::Gossip);
    }
    assert_eq!(gossip.probing.round(), ["x"]);
}

#[test]
fn name_checks_and_bootstrap_nodes_are_bounded() {
    let mut gossip = single_node_cluster("me");
    gossip.apply_update(Moment(1), member("x", 1));
    for id in 0..NAME_CHECKS_MAX as u128 + 10 {
        let newcomer = Member { generation: 9, ..member("x", 1000 + id) };
        let from = newcomer.peer;
        gossip.start_name_check(Moment(2), NodeId(1), newcomer, from);
    }
    assert_eq!(gossip.name_checks.len(), NAME_CHECKS_MAX);

    let mut gossip = bootstrap_node("me");
    let mut refused = 0;
    for id in 1..=BOOTSTRAP_NODES_MAX as u128 + 10 {
        let update = member(&format!("n{id}"), id);
        let from = update.peer;
        refused += usize::from(
            gossip.handle_bootstrap_join(Moment(1), from, update, &[], Join::default()).is_err(),
        );
    }
    assert_eq!((gossip.bootstrap.members().count(), refused), (BOOTSTRAP_NODES_MAX, 10));
}

/// Bootstrap nodes all list each other. Without this limit, 150 nodes that start at once send 900
/// datagrams each in the first second.
#[test]
fn a_node_listed_in_many_joins_is_contacted_once() {
    let mut gossip = bootstrap_node("me");
    let named = member("named", 99);
    for id in 1..=20 {
        let update = member(&format!("n{id}"), id);
        let (from, others) = (update.peer, [named.clone()]);
        assert_eq!(
            gossip.handle_bootstrap_join(Moment(1), from, update, &others, Join::default()),
            Ok(())
        );
    }
    let sent = std::iter::from_fn(|| gossip.next_action());
    let asked = |action: &Action| matches!(action, Action::Send { to, .. } if *to == named.peer);
    assert_eq!(sent.filter(asked).count(), 1);
}

#[test]
fn datagrams_beyond_the_limit_of_actions_are_dropped_and_counted() {
    let mut gossip = single_node_cluster("me");
    let address = member("x", 1).peer;
    let limit = gossip.config.actions_max;
    for _ in 0..limit + 10 {
        gossip.ping(Moment(1), address, NodeId(3));
    }
    assert_eq!(std::iter::from_fn(|| gossip.next_action()).count(), limit);
    assert_eq!(gossip.stats.datagrams_dropped, 10);
}

/// An ack is accepted only from the member that was pinged.
#[test]
fn an_ack_is_accepted_only_from_the_pinged_member() {
    let mut gossip = single_node_cluster("me");
    gossip.ping(Moment(1), member("x", 1).peer, NodeId(3));
    let sequence = gossip.probing.next_sequence().wrapping_sub(1);
    assert!(gossip.probing.expects_ack(sequence, NodeId(3)));
    assert!(!gossip.probing.expects_ack(sequence, NodeId(4)));
    gossip.ping(Moment(1), member("x", 1).peer, NodeId::NONE);
    let sequence = gossip.probing.next_sequence().wrapping_sub(1);
    assert!(gossip.probing.expects_ack(sequence, NodeId(4)), "a seed's id is not known");
}

/// A bootstrap node's proposal is ignored unless the ballot is its own.
#[test]
fn a_proposal_in_the_ballot_of_another_node_is_ignored() {
    let mut gossip = bootstrap_node("me");
    let update = member("a", 1);
    let foreign = Ballot { round: 7, node: NodeId(2) };
    let join =
        Join { expect: 3, promised: foreign, proposed: Some(ClusterId(9)), ..Join::default() };
    let from = update.peer;
    assert_eq!(gossip.handle_bootstrap_join(Moment(1), from, update, &[], join), Ok(()));
    assert_eq!(gossip.bootstrap.join(3, false, ClusterId::NONE).accepted, None);
}
