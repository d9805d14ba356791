//! A follower receives, applies and logs a diff.

use piccolo_ring::group::Cursor;
use piccolo_schema::comparison::{Comparison, DIFF_OFFER_BIT};

use super::*;
use crate::shard::tests::cluster::{A, B, Cluster, KEY};

const SNAPSHOT: u64 = DIFF_OFFER_BIT | 1;

/// The keys of a chunk that is more than half of a part, and so is applied in a step of its own.
const CHUNK_KEYS: usize = 60;

impl Follower {
    fn with_large_slot() -> Self {
        let mut follower = Self::new(SyncPolicy::EverySecond);
        follower.bytes_per_tick = 4 * FAST;
        follower.install(KEYS);
        follower.settle();
        follower
    }

    fn open_diff(&mut self, chunks: usize) {
        self.deliver(Body::Open { snapshot: SNAPSHOT, ring: ANY_RING });
        for _ in 0..chunks {
            let records = self.records(CHUNK_KEYS, VALUE_BYTES).into();
            self.deliver(Body::Piece { snapshot: SNAPSHOT, records });
        }
    }

    fn close_diff(&mut self) {
        let config = Config { version: 1, voters: vec![LEADER, ME], learners: Vec::new() };
        let last = self.last;
        self.deliver(Body::Close { snapshot: SNAPSHOT, last, committed: last, config });
    }

    /// Writes to the disk, and takes one step of the diff. Returns false if no step remained.
    fn continue_diff(&mut self) -> bool {
        self.tick();
        let is_applying = self.shard.probe().is_applying_diff(slot());
        self.shard.slots.continue_diffs(&mut self.shard.env);
        is_applying
    }

    fn position(&self) -> Option<Version> {
        self.shard.probe().slot(slot()).map(|probe| probe.last)
    }
}

/// The digest of a slot that got these chunks as ordinary changes.
fn digest_after(chunks: usize) -> u64 {
    let mut follower = Follower::with_large_slot();
    (0..chunks).for_each(|_| follower.change(CHUNK_KEYS, VALUE_BYTES));
    follower.in_memory()
}

#[test]
fn a_diff_is_logged_without_a_checkpoint() {
    for chunks in [0, 1, 3] {
        let mut follower = Follower::with_large_slot();
        follower.open_diff(chunks);
        follower.close_diff();
        while follower.continue_diff() {}
        follower.settle();
        assert_eq!([follower.in_memory(), follower.on_disk()], [digest_after(chunks); 2]);
        assert_eq!(follower.checkpoints(), 1);
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_crash_between_the_parts_restores_the_base_even_during_a_rewrite() {
    let (base, result) = (digest_after(0), digest_after(4));
    for rewrite_starts_at in 0..6 {
        let mut follower = Follower::with_large_slot();
        follower.open_diff(4);
        for step in 0..8 {
            follower.data_bytes = (step == rewrite_starts_at).then_some(1);
            if step == 3 {
                follower.close_diff();
            }
            follower.continue_diff();
            assert!(step != rewrite_starts_at || follower.writer.is_rewriting());
            assert!([base, result].contains(&follower.on_disk()), "{rewrite_starts_at}, {step}");
        }
        follower.settle();
        assert_eq!(follower.on_disk(), result, "{rewrite_starts_at}");
    }
}

#[test]
fn a_diff_that_outruns_the_disk_ends_in_a_checkpoint() {
    let mut follower = Follower::with_large_slot();
    follower.bytes_per_tick = 0;
    follower.open_diff(6);
    follower.close_diff();
    while follower.continue_diff() {}
    follower.bytes_per_tick = FAST;
    follower.settle();
    assert_eq!((follower.checkpoints(), follower.on_disk()), (2, digest_after(6)));
}

/// The follower of these tests has no link to its leader.
#[test]
fn a_diff_does_not_wait_for_the_disk_while_the_leader_is_unreachable() {
    let mut follower = Follower::with_large_slot();
    follower.bytes_per_tick = 0;
    follower.open_diff(3);
    follower.close_diff();
    follower.continue_diff();
    assert!(!follower.shard.slots.feed.disk.as_ref().unwrap().wal.has_spare_capacity());
    assert!(follower.shard.slots.diff_applications.next_step_at < follower.now.moment + TICK);
}

#[test]
fn a_change_that_arrives_between_the_parts_is_applied_after_them() {
    let mut follower = Follower::with_large_slot();
    follower.open_diff(3);
    follower.close_diff();
    follower.change(CHUNK_KEYS, VALUE_BYTES);
    while follower.continue_diff() {}
    follower.settle();
    assert_eq!([follower.in_memory(), follower.on_disk()], [digest_after(4); 2]);
}

#[test]
fn a_diff_is_acknowledged_only_after_its_last_part() {
    let mut cluster = Cluster::new();
    let client = cluster.client(A);
    cluster.send(client, &["SET", KEY, "v"]);
    // Three parts, each of which deletes a key that does not exist, must not outgrow the base.
    cluster.send(client, &["SETRANGE", KEY, "2000000", "v"]);
    let mut part = Vec::new();
    (0..CHUNK_KEYS).for_each(|_| Record::Delete(&[0; VALUE_BYTES]).write(&mut part));
    cluster.act(A, |group, _, out| {
        group.open_snapshot(B, SNAPSHOT, ANY_RING, out);
        for next in [Some(Cursor::START), Some(Cursor::START), None] {
            group.send_snapshot_chunk(B, part.clone().into(), next, out);
        }
    });
    let states = [(); 3].map(|()| {
        cluster.wait(Duration::from_millis(1));
        (cluster.shard(B).probe().is_applying_diff(slot()), cluster.group(A).is_synced(B))
    });
    assert_eq!([states[0], states[2]], [(true, false), (false, true)]);
}

#[test]
fn a_replica_applies_all_parts_before_it_leads() {
    let mut follower = Follower::with_large_slot();
    follower.open_diff(3);
    follower.close_diff();
    follower.lead();
    assert_eq!(follower.in_memory(), digest_after(3));
}

#[test]
fn a_diff_is_refused_if_a_late_change_has_moved_its_base() {
    let mut follower = Follower::with_large_slot();
    follower.open_diff(0);
    follower.change(1, 1);
    let moved_to = follower.last;
    follower.last = moved_to.next();
    follower.close_diff();
    assert_eq!(follower.position(), Some(moved_to));
}

#[test]
fn a_diff_that_outgrows_its_base_is_refused_and_the_next_snapshot_replaces_all_entries() {
    let mut follower = Follower::with_large_slot();
    let base = follower.position();
    follower.open_diff(2 * KEYS / CHUNK_KEYS);
    follower.close_diff();
    assert_eq!(follower.position(), base);
    follower.open_diff(1);
    follower.close_diff();
    assert_eq!(follower.shard.probe().slot(slot()).unwrap().entries, CHUNK_KEYS);
}

#[test]
fn a_replica_with_another_checksum_than_its_leader_is_kept_for_the_scrub() {
    let mut follower = Follower::with_large_slot();
    follower.open_diff(1);
    let Shard { slots, env, .. } = &mut follower.shard;
    slots.answer_diff_sender(env, slot(), (LEADER, SNAPSHOT), Comparison::Expected(0));
    follower.close_diff();
    assert_eq!(follower.position(), Some(follower.last));
    assert!(follower.shard.slots.awaiting_scrub.contains(slot()));
}

#[test]
fn a_replica_that_its_diff_does_not_fit_is_dropped_and_counted() {
    let mut follower = Follower::with_large_slot();
    follower.open_diff(0);
    follower.deliver(Body::Piece { snapshot: SNAPSHOT, records: b"?".to_vec().into() });
    follower.close_diff();
    assert_eq!(follower.position(), None);
    assert!(follower.shard.slots.inactive_replica(slot()).is_none());
    assert_eq!(follower.shard.probe().comparison_gauges().damaged.get(), 1);
}
