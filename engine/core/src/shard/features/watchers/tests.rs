use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_ring::group::ANY_RING;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Era, NodeId, Term};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Config, DiskInfo, SlotMessage};
use piccolo_schema::time::Now;
use piccolo_schema::watch::reply::EditKind;
use piccolo_store::Entry;
use piccolo_store::records::Record;
use piccolo_wal::SyncPolicy;
use piccolo_wal::message::DiskStatus;

use super::*;
use crate::shard::features::watchers::polls::answer_watcher_poll;
use crate::shard::testing::{add_wal, connect, leader, send_line, single_shard};
use crate::shard::{Control, Shard};

/// A shard and a watcher that polls it.
struct Watched {
    shard: Shard,
    poll: Poll,
}

impl Watched {
    fn new(shard: Shard) -> Self {
        let mut watched = Self { shard, poll: Poll { from_now: true, ..Poll::default() } };
        watched.steps();
        watched
    }

    /// A follower that has installed a snapshot at sequence number 5.
    fn follower() -> Self {
        let mut shard = single_shard(NodeId(1), Now::default());
        shard.control(Control::Enter { cluster: ClusterId(7), create: false });
        let mut follower = Self::new(shard);
        follower.install(at(1, 5));
        assert_eq!(follower.steps(), [(5, 5, 0)]);
        follower
    }

    fn response(&mut self) -> PollReply {
        let frame = answer_watcher_poll(&mut self.shard.slots, &self.shard.env.context, &self.poll);
        let response = PollReply::read(&frame).unwrap().unwrap();
        self.poll.cursors = vec![response.cursor];
        response
    }

    /// Polls, and returns the start, end and number of edits of each step.
    fn steps(&mut self) -> Vec<(u64, u64, usize)> {
        self.response()
            .steps
            .iter()
            .map(|step| (step.from.seq, step.to.seq, step.edits.len()))
            .collect()
    }

    fn deliver(&mut self, term: Term, body: Body) {
        let message = &mut SlotMessage { slot: Slot::default(), era: Era::FIRST, term, body };
        self.shard.slots.receive_message(&mut self.shard.env, NodeId(2), message, DiskInfo::None);
    }

    fn install(&mut self, last: Version) {
        let config = Config { version: 1, voters: [1, 2, 3].map(NodeId).into(), learners: vec![] };
        self.deliver(last.term, Body::Open { snapshot: 1, ring: ANY_RING });
        self.deliver(last.term, Body::Close { snapshot: 1, last, committed: last, config });
    }

    fn append(&mut self, prev: Version, version: Version, committed: Version, kind: ChangeKind) {
        let changes = [Change { version, kind }].into_iter().collect();
        self.deliver(version.term, Body::Append { prev, committed, changes });
    }
}

fn at(term: u32, seq: u64) -> Version {
    Version { term: Term(term), seq }
}

fn deletion() -> ChangeKind {
    data(&Record::Delete(b"k"))
}

fn data(record: &Record<'_>) -> ChangeKind {
    let mut records = Vec::new();
    record.write(&mut records);
    ChangeKind::Data(records.into())
}

#[test]
fn the_last_change_of_a_lost_leader_is_reported_once_the_next_leader_commits_it() {
    let mut follower = Watched::follower();
    follower.append(at(1, 5), at(1, 6), at(1, 5), deletion());
    assert_eq!(follower.steps(), []);
    follower.append(at(1, 6), at(2, 7), at(2, 7), ChangeKind::Empty);
    assert_eq!(follower.steps(), [(5, 6, 1), (6, 7, 0)]);
}

#[test]
fn an_idle_follower_keeps_no_value_twice_and_reports_each_as_it_was() {
    let (mut follower, values) = (Watched::follower(), [[6; 3000], [7; 3000]]);
    for (seq, value) in (6..).zip(&values) {
        let (prev, version) = (at(1, seq - 1), at(1, seq));
        let entry = Entry::new(b"k", value, version);
        follower.append(prev, version, prev, data(&Record::Put(entry)));
        let history = follower.shard.slots.observers.history.as_ref().unwrap();
        assert!(history.uncommitted_bytes < 256, "{}", history.uncommitted_bytes);
    }
    follower.append(at(1, 7), at(2, 8), at(2, 8), ChangeKind::Empty);
    let edits = follower.response().steps.into_iter().flat_map(|step| step.edits);
    let reported = edits.map(|edit| match edit.kind {
        EditKind::Put(stored) => stored.value.unwrap(),
        other => panic!("{other:?}"),
    });
    assert!(reported.eq(values));
}

#[test]
fn the_watcher_of_a_single_slot_database_gets_only_that_slot() {
    let poll = Poll { database: Database::new(16).unwrap(), ..Poll::default() };
    let mut watched = Watched { shard: leader(Now::default()), poll };
    let slots: BTreeSet<_> = watched.response().steps.iter().map(|step| step.slot).collect();
    assert!(slots.into_iter().eq(watched.poll.database.slot()));
}

#[test]
fn a_rolled_back_change_is_never_reported() {
    let mut follower = Watched::follower();
    follower.append(at(1, 5), at(1, 6), at(1, 5), deletion());
    follower.install(at(2, 9));
    assert_eq!(follower.steps(), [(9, 9, 0)]);
    assert_eq!(follower.shard.slots.replicas.observers.history.unwrap().uncommitted_bytes, 0);
}

#[test]
fn no_step_spans_an_undecodable_change() {
    let mut follower = Watched::follower();
    follower.append(at(1, 5), at(1, 6), at(1, 6), ChangeKind::Data(b"?".as_slice().into()));
    assert_eq!(follower.steps(), []);
}

#[test]
fn with_sync_always_a_change_is_reported_once_it_is_durable() {
    let (mut shard, cluster) = (single_shard(NodeId(1), Now::default()), ClusterId(7));
    let sync = |shard: &mut Shard| {
        while shard.take_block(true).is_some() {}
        let synced = shard.slots.feed.disk.as_ref().unwrap().wal.last_nonempty_block_seq();
        shard.on_disk_status(DiskStatus { synced, rewrites: 0, fault: None });
    };
    add_wal(&mut shard, SyncPolicy::Always, cluster, 1 << 20);
    shard.control(Control::Enter { cluster, create: true });
    sync(&mut shard);
    let (client, mut watched) = (connect(&mut shard), Watched::new(shard));
    send_line(&mut watched.shard, client, "SET k v");
    assert_eq!(watched.steps(), []);
    sync(&mut watched.shard);
    assert!(matches!(watched.steps()[..], [(_, _, 1)]));
}

#[test]
fn an_idle_history_is_dropped_and_a_returning_watcher_gets_all_positions() {
    let mut now = Now::default();
    let mut watched = Watched::new(leader(now));
    now.moment = now.moment + Duration::from_mins(1);
    watched.shard.set_now(now);
    watched.shard.turn();
    assert!(!watched.shard.slots.feed.has_consumers());
    assert!(watched.steps().len() >= usize::from(Slot::COUNT));
}

#[test]
fn a_slow_watcher_gets_the_position_of_a_slot_whose_only_change_it_missed() {
    let mut watched = Watched::new(leader(Now::default()));
    let client = connect(&mut watched.shard);
    let cursors = watched.poll.cursors.clone();
    send_line(&mut watched.shard, client, "SET quiet v");
    let [(from, to, _)] = watched.steps()[..] else { panic!("one step") };
    for _ in 0..NODE_BYTES_MAX / 400_000 {
        send_line(&mut watched.shard, client, &"SETRANGE loud 4000 x\n".repeat(100));
    }
    watched.poll.cursors = cursors;
    let steps = watched.steps();
    assert!(steps.contains(&(to, to, 0)) && !steps.contains(&(from, to, 1)));
}
