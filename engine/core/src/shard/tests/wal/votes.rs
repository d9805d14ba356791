//! What a durable voter finds in its WAL after a crash.

use piccolo_wal::backup::Backup;
use piccolo_wal::{DiskStatus, StoredVotes};

use super::*;

impl Follower {
    fn store_votes(&mut self) {
        self.shard.slots.feed.disk.as_mut().unwrap().wal.store_votes(Slot::all());
        self.settle();
    }
}

/// Whether the next instance on this disk has the votes of `ME`.
fn resumes(disk: &Disk) -> bool {
    let opening = WalLoader::new(disk.fork(), "a").unwrap();
    let inherits = opening.resuming_instance_id(NodeId(77)).directory() == ME.directory();
    assert_eq!(inherits, opening.stored_votes() != StoredVotes::None);
    inherits
}

#[test]
fn only_a_directory_with_stored_votes_passes_them_on_and_no_copy_does() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    assert!(!resumes(&follower.disk));
    follower.store_votes();
    assert!(resumes(&follower.disk));
    let (mut disk, mut copy) = (follower.disk.fork(), Disk::default());
    Backup::verify(&mut disk).unwrap().copy(&mut disk, &mut copy).unwrap();
    assert!(!resumes(&copy));
}

#[test]
fn a_config_is_replayed_only_with_the_entries_before_it() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.store_votes();
    follower.install(KEYS);
    let (prev, version) = (follower.last, follower.last.next());
    let config = Config { version: 2, voters: vec![LEADER, ME], learners: vec![NodeId(3)] };
    let changes =
        Changes::from_iter([Change { version, kind: ChangeKind::Config(config.clone()) }]);
    follower.deliver(Body::Append { prev, committed: prev, changes });
    (0..3).for_each(|_| follower.tick());
    let amid_checkpoint = follower.replayed();
    assert!(amid_checkpoint.position.last < prev && amid_checkpoint.config.unwrap().version == 1);
    follower.settle();
    let replayed = follower.replayed();
    assert_eq!((replayed.position.last, replayed.config), (version, Some(config)));
}

#[test]
fn the_term_of_a_dropped_slot_survives_a_rewrite() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.store_votes();
    follower.deliver(Body::Dismiss(2));
    follower.settle();
    assert_eq!(follower.replayed().config, None);
    follower.shard.slots.drop_inactive_replica(slot());
    follower.data_bytes = Some(0);
    follower.writer.request_rewrite(1);
    (0..40).for_each(|_| follower.tick());
    let replayed = follower.replayed();
    assert!(follower.writer.finished_rewrites() > 0 && replayed.table.is_none());
    assert_eq!(replayed.era_and_term, (Era::FIRST, TERM));
}

#[test]
fn a_full_disk_logs_no_change_without_the_config_before_it() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.store_votes();
    let status = follower.writer.status(0);
    follower.shard.on_disk_status(DiskStatus { fault: Some(DiskFault::Full), ..status });
    let prev = follower.last;
    follower.last = prev.next();
    // The leader alone is a majority, so this disk takes only what fits its reserve.
    let config = Config { version: 2, voters: vec![LEADER], learners: vec![ME] };
    let kind = ChangeKind::Config(config.clone());
    let mut changes = Changes::from_iter([Change { version: follower.last, kind }]);
    for _ in 0..2 {
        let kind = ChangeKind::Data(follower.records(60, VALUE_BYTES).into());
        changes.push(Change { version: follower.last, kind });
    }
    follower.deliver(Body::Append { prev, committed: prev, changes });
    while let Some(block) = follower.shard.take_block(true) {
        follower.writer.push(block);
    }
    follower.writer.work(follower.now, None).unwrap();
    assert_eq!(follower.replayed().config, Some(config));
}

#[test]
fn the_first_change_of_a_term_is_logged_although_it_has_no_records() {
    for sync in [SyncPolicy::EverySecond, SyncPolicy::Always] {
        let mut follower = Follower::new(sync);
        follower.store_votes();
        let (prev, term) = (follower.last, TERM.next());
        let version = Version { term, ..prev.next() };
        let changes = Changes::from_iter([Change { version, kind: ChangeKind::Empty }]);
        let body = Body::Append { prev, committed: prev, changes };
        let message = &mut SlotMessage { slot: slot(), era: Era::FIRST, term, body };
        let Shard { slots, env, .. } = &mut follower.shard;
        slots.receive_message(env, LEADER, message, DiskInfo::None);
        follower.settle();
        assert_eq!(follower.replayed().position.last, version, "{sync}");
    }
}
