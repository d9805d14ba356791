//! Learners get their snapshots all at once, as from leaders of release 0.5.0.

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::slot_message::Config;
use piccolo_wal::SyncPolicy;

use super::{FAST, Follower, KEYS, LEADER, ME, VALUE_BYTES};

/// A node that has just received four times the bound of its WAL buffer, in the first `slots`.
fn joining_node(sync: SyncPolicy, slots: usize) -> Follower {
    let mut node = Follower::new(sync);
    for slot in Slot::all().take(slots) {
        node.slot = slot;
        let records = node.records(KEYS / slots, VALUE_BYTES);
        let config = Config { version: 1, voters: vec![LEADER], learners: vec![ME] };
        node.install_with_config(records, config);
    }
    node
}

/// Returns whether the disk is reported as slow at any of these ticks.
fn raises_alarm(node: &mut Follower, ticks: usize) -> bool {
    (0..ticks).any(|_| {
        node.shard.slots.start_replica_fsyncs(&mut node.shard.env);
        node.tick();
        node.is_reported_slow()
    })
}

#[test]
fn a_slow_disk_makes_all_learners_durable_without_an_alarm_or_a_retransmission() {
    for slots in [1, 40] {
        let mut node = joining_node(SyncPolicy::EverySecond, slots);
        node.bytes_per_tick = FAST / 5;
        assert!(!raises_alarm(&mut node, 100), "{slots} slots");
        for slot in Slot::all().take(slots) {
            let (_, durable) = node.shard.slots.group(slot).unwrap().durable_state().unwrap();
            assert!(durable > Version::ZERO, "{slot} of {slots}");
        }
        assert_eq!(node.checkpoints(), 1);
    }
}

#[test]
fn a_disk_that_stalls_during_the_checkpoint_of_a_learner_is_reported_under_any_policy() {
    for sync in [SyncPolicy::EverySecond, SyncPolicy::Never] {
        let mut node = joining_node(sync, 1);
        assert!(!raises_alarm(&mut node, 4));
        node.bytes_per_tick = 0;
        assert!(raises_alarm(&mut node, 45), "{sync}");
    }
}
