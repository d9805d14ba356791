//! Tests of lease epochs and of the early release.

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::slot_message::Config;

use super::*;

const ME: NodeId = NodeId(1);
const OLD: NodeId = NodeId(2);
const NEXT: NodeId = NodeId(3);
const LAST: Version = Version { term: Term(4), seq: 1 };

fn deliver(group: &mut Group, from: NodeId, term: u32, body: Body) -> Vec<(NodeId, Body)> {
    let mut out = Vec::new();
    let message = SlotMessage { slot: Slot::default(), era: Era::FIRST, term: Term(term), body };
    group.receive(from, message, 0, &NeverExpiringGrants, &mut out);
    sent(out)
}

fn sent(effects: Vec<Effect>) -> Vec<(NodeId, Body)> {
    let sent = effects.into_iter().filter_map(|effect| match effect {
        Effect::Send { to, message, .. } => Some((to, message.body)),
        _ => None,
    });
    sent.collect()
}

/// A voter that acknowledged `OLD` in term 4.
fn voter() -> Group {
    let mut group = Group::new_learner(ME, OLD, Slot::default(), Era::FIRST, Term(4));
    deliver(&mut group, OLD, 4, Body::Open { snapshot: 1, ring: 0 });
    let config = Config { version: 1, voters: vec![ME, OLD, NEXT], learners: Vec::new() };
    deliver(&mut group, OLD, 4, Body::Close { snapshot: 1, last: LAST, committed: LAST, config });
    group
}

/// A leader that `NEXT` has elected, and that has had no acknowledgement since.
fn leader() -> Group {
    let mut group = voter();
    deliver(&mut group, OLD, 4, Body::Released(LAST.term));
    group.campaign(&NeverExpiringGrants, &mut Vec::new());
    for pre in [true, false] {
        let term = group.term().0;
        deliver(&mut group, NEXT, term, Body::Vote { pre });
    }
    assert!(group.is_leader());
    group
}

fn request_vote(group: &mut Group) -> Vec<(NodeId, Body)> {
    request_vote_after_transfer(group, Term(0))
}

fn request_vote_after_transfer(group: &mut Group, resigned_term: Term) -> Vec<(NodeId, Body)> {
    deliver(group, NEXT, 6, Body::Canvass { pre: false, last: LAST, given_up: resigned_term })
}

/// The new epoch arrives in a datagram, which may overtake an acknowledgement with the old
/// epoch. Without a probe, no further message about this slot would follow.
#[test]
fn an_epoch_that_overtakes_the_first_acknowledgement_triggers_a_probe() {
    let mut group = leader();
    let until = |_, epoch| if epoch == 2 { Moment::NEVER } else { Moment(0) };
    let (last, term) = (group.last(), group.term().0);
    let mut out = Vec::new();
    group.epoch_changed(NEXT, 2, &mut out);
    let is_probe = |effect: &Effect| matches!(effect, Effect::Send { to: NEXT, .. });
    assert!(out.iter().any(is_probe), "{out:?}");
    for (epoch, leased) in [(1, Moment(0)), (2, Moment::NEVER)] {
        deliver(&mut group, NEXT, term, Body::Ack { last, member: true, epoch, config: 1 });
        assert_eq!(group.leased_until(until), leased);
    }
}

/// The transfer target may campaign again after other replicas have led. Those did not resign.
#[test]
fn a_leader_transfer_releases_the_voters_of_that_term_only() {
    let votes = |resigned_term| {
        request_vote_after_transfer(&mut voter(), Term(resigned_term))
            .contains(&(NEXT, Body::Vote { pre: false }))
    };
    assert_eq!([3, 4, 5].map(votes), [false, true, false]);
}

/// The old leader's node is alive, so its grant never expires. The vote waits for its release.
#[test]
fn a_live_former_leader_does_not_block_votes_forever() {
    let mut group = voter();
    let answers = request_vote(&mut group);
    assert!(answers.contains(&(OLD, Body::Inquire(Term(4)))), "{answers:?}");
    assert!(!answers.contains(&(NEXT, Body::Vote { pre: false })), "{answers:?}");
    deliver(&mut group, NEXT, 6, Body::Released(Term(4)));
    deliver(&mut group, OLD, 4, Body::Released(Term(3)));
    assert!(!request_vote(&mut group).contains(&(NEXT, Body::Vote { pre: false })));
    deliver(&mut group, OLD, 4, Body::Released(Term(4)));
    assert!(request_vote(&mut group).contains(&(NEXT, Body::Vote { pre: false })));
}

/// Any message of a later term implies a release.
#[test]
fn a_message_in_a_later_term_is_a_release() {
    let mut group = voter();
    deliver(&mut group, OLD, 5, Body::Ack { last: LAST, member: true, epoch: 1, config: 0 });
    assert!(request_vote(&mut group).contains(&(NEXT, Body::Vote { pre: false })));
}

/// The current leader does not release. A former leader or a node without a replica does.
#[test]
fn only_a_former_leader_releases() {
    let mut leader = Group::create(OLD, Slot::default(), LAST, None);
    let term = leader.term();
    let request_release =
        |group: &mut Group, term: Term| deliver(group, ME, 9, Body::Inquire(term)).pop();
    assert_eq!(
        request_release(&mut leader, term),
        Some((ME, Body::Dismiss(1))),
        "the requester is not a voter"
    );
    assert_eq!(leader.term(), term, "the request does not change the term");
    assert_eq!(request_release(&mut leader, Term(0)), Some((ME, Body::Released(Term(0)))));
    assert_eq!(request_release(&mut voter(), Term(4)), Some((ME, Body::Released(Term(4)))));
    assert_eq!(request_release(&mut voter(), Term(5)), None, "the replica may still lead term 5");
    let release_request = |term| SlotMessage {
        slot: Slot::default(),
        era: Era::FIRST,
        term: Term(9),
        body: Body::Inquire(Term(term)),
    };
    let dropped = Some((Era::FIRST, Term(6)));
    for (term, releases) in [(4, true), (6, true), (7, false)] {
        let answer =
            Group::handle_without_replica(OLD, ME, &release_request(term), dropped).unwrap_err();
        let answer = sent(answer.into_iter().map(|effect| *effect).collect());
        let expected = releases.then_some((ME, Body::Released(Term(term))));
        assert_eq!(answer.into_iter().next(), expected, "{term}");
    }
    assert!(
        Group::handle_without_replica(OLD, ME, &release_request(4), None).unwrap_err().is_none()
    );
}
