//! Tests of what a new leader can send from its backlog to a lagging follower.

use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::slot_message::{Body, Config, SlotMessage};

use super::*;
use crate::group::{Effect, NeverExpiringGrants};

const ME: NodeId = NodeId(1);
const OLD_LEADER: NodeId = NodeId(2);
const SURVIVOR: NodeId = NodeId(3);
const TERM: Term = Term(4);
const LARGE: usize = FOLLOWER_BACKLOG_SLOT_BYTES_MIN;

const fn at(seq: u64) -> Version {
    Version { term: TERM, seq }
}

fn receive(group: &mut Group, from: NodeId, term: Term, body: Body) -> Vec<Effect> {
    let message = SlotMessage { slot: Slot::default(), era: Era::FIRST, term, body };
    let mut out = Vec::new();
    group.receive(from, message, 0, &NeverExpiringGrants, &mut out);
    out
}

fn install(group: &mut Group, last: Version, slot_bytes: usize) {
    let config = Config { version: 1, voters: vec![ME, OLD_LEADER, SURVIVOR], learners: vec![] };
    receive(group, OLD_LEADER, TERM, Body::Open { snapshot: 1, ring: 0 });
    receive(group, OLD_LEADER, TERM, Body::Close { snapshot: 1, last, committed: last, config });
    group.set_slot_bytes(slot_bytes);
}

fn append(group: &mut Group, records: &Records) {
    let prev = group.last();
    let change = Change { version: prev.next(), kind: ChangeKind::Data(records.clone()) };
    let body = Body::Append { prev, committed: prev, changes: Changes::from_buf([change]) };
    receive(group, OLD_LEADER, TERM, body);
}

/// Has installed a snapshot at 10, and applied the changes 11 to 13.
fn follower(slot_bytes: usize) -> Group {
    let mut group = Group::new_learner(ME, OLD_LEADER, Slot::default(), Era::FIRST, TERM);
    install(&mut group, at(10), slot_bytes);
    (0..3).for_each(|_| append(&mut group, &Records::from_static(b"records")));
    group
}

fn elect(group: &mut Group) {
    let term = group.term();
    receive(group, OLD_LEADER, term, Body::Released(term));
    group.campaign(&NeverExpiringGrants, &mut Vec::new());
    receive(group, SURVIVOR, term, Body::Vote { pre: true });
    receive(group, SURVIVOR, term.next(), Body::Vote { pre: false });
    assert!(group.is_leader());
}

fn acknowledge(leader: &mut Group, last: Version) -> Vec<Effect> {
    let (term, ack) = (leader.term(), Body::Ack { last, member: true, epoch: 1, config: 1 });
    receive(leader, SURVIVOR, term, ack)
}

/// The sequence numbers sent to a survivor at `last`; `None` if it needs a snapshot.
fn sent_after(leader: &mut Group, last: Version) -> Option<Vec<u64>> {
    let mut sent = Vec::new();
    for effect in acknowledge(leader, last) {
        if let Effect::Send { to: SURVIVOR, message, .. } = effect
            && let Body::Append { changes, .. } = message.body
        {
            sent.extend(changes.iter().map(|change| change.version.seq));
        }
    }
    leader.followers_needing_snapshot().next().is_none().then_some(sent)
}

fn sent_after_election(mut group: Group, last: Version) -> Option<Vec<u64>> {
    elect(&mut group);
    sent_after(&mut group, last)
}

#[test]
fn a_new_leader_sends_a_survivor_the_missed_changes_and_serves() {
    let mut group = follower(LARGE);
    elect(&mut group);
    assert_eq!(sent_after(&mut group, at(11)), Some(vec![12, 13, 14]));
    acknowledge(&mut group, at(13));
    assert!(!group.serves(), "no change of its own term is committed");
    let last = group.last();
    acknowledge(&mut group, last);
    assert!(group.serves());
}

#[test]
fn a_follower_of_a_small_slot_keeps_nothing() {
    assert_eq!(sent_after_election(follower(LARGE - 1), at(12)), None);
}

#[test]
fn a_survivor_before_the_backlog_or_on_another_branch_gets_a_snapshot() {
    for last in [at(9), at(14), Version { term: Term(3), seq: 12 }] {
        assert_eq!(sent_after_election(follower(LARGE), last), None, "{last:?}");
    }
}

#[test]
fn a_snapshot_clears_the_backlog() {
    let mut group = follower(LARGE);
    install(&mut group, at(20), LARGE);
    append(&mut group, &Records::new());
    assert_eq!(sent_after_election(group.clone(), at(12)), None);
    assert_eq!(sent_after_election(group, at(20)), Some(vec![21, 22]));
}

#[test]
fn a_slot_that_was_small_in_between_has_no_gap_in_its_backlog() {
    let mut group = follower(LARGE);
    for slot_bytes in [0, LARGE] {
        group.set_slot_bytes(slot_bytes);
        append(&mut group, &Records::new());
    }
    assert_eq!(sent_after_election(group.clone(), at(12)), None);
    assert_eq!(sent_after_election(group, at(14)), Some(vec![15, 16]));
}

#[test]
fn a_follower_that_discards_its_entries_frees_the_backlog() {
    let mut group = follower(LARGE);
    group.discard_entries(at(12), &mut Vec::new());
    assert_eq!(group.follower_backlog, None);
}

#[test]
fn a_deposed_leader_that_is_elected_again_has_its_backlog() {
    let mut group = follower(LARGE);
    elect(&mut group);
    let later = group.term().next();
    receive(&mut group, SURVIVOR, later, Body::NOT_HELD);
    assert!(!group.is_leader());
    assert_eq!(sent_after_election(group, at(12)), Some(vec![13, 14, 15]));
}

#[test]
fn a_follower_keeps_a_64th_of_the_slot_and_8_mib_at_most() {
    let records = Records::from(vec![0; UNCOPIED_RECORDS_BYTES_MIN]);
    for (slot_bytes, bytes_max) in [(64 << 20, 1 << 20), (1 << 30, 8 << 20)] {
        let mut group = follower(slot_bytes);
        (0..4000).for_each(|_| append(&mut group, &records));
        let kept = group.follower_backlog.unwrap().bytes;
        assert!((bytes_max - 2 * records.len()..=bytes_max).contains(&kept), "{kept}");
    }
}

#[test]
fn a_follower_keeps_a_longer_change_while_it_is_the_newest() {
    let mut group = follower(LARGE);
    append(&mut group, &Records::from(vec![0; LARGE / 16]));
    assert_eq!(sent_after_election(group.clone(), at(13)), Some(vec![14, 15]));
    append(&mut group, &Records::new());
    assert_eq!(sent_after_election(group, at(13)), None);
}

#[test]
fn a_short_record_does_not_keep_its_buffer_allocated() {
    let (mut group, buffer) = (follower(LARGE), Records::from(vec![0; 8 << 10]));
    append(&mut group, &buffer.slice(..100));
    assert!(buffer.is_unique());
}

/// Versions of different eras may be equal, and yet name different changes.
#[test]
fn the_backlog_does_not_reach_a_position_of_another_era() {
    let leader = Group::create(ME, Slot::default(), at(0), Some((Era::FIRST, TERM)));
    assert!(leader.backlog_reaches(leader.era(), leader.last()));
    assert!(!leader.backlog_reaches(Era::FIRST, leader.last()));
}

#[test]
fn a_follower_shares_short_records_only_if_many_arrive_together() {
    for (count, is_shared) in [(2, false), (64, true)] {
        let (mut group, records) = (follower(LARGE), Records::from(vec![0; 100]));
        let change = |seq| Change { version: at(seq), kind: ChangeKind::Data(records.clone()) };
        let changes = (14..14 + count).map(change).collect();
        let body = Body::Append { prev: at(13), committed: at(13), changes };
        receive(&mut group, OLD_LEADER, TERM, body);
        assert_eq!(!records.is_unique(), is_shared, "{count} changes");
    }
}
