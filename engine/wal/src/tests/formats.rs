//! Starts on a directory of an earlier format.

use std::ops::Range;

use super::*;
use crate::bytes::write_length_prefixed;
use crate::error::{FORMAT, VOTES_FORMAT};
use crate::node_file::{FILE_NAMES, StoredVotes};

/// The last format whose `node` file has neither the votes byte nor a locator.
const OLD_FORMAT: u16 = VOTES_FORMAT - 1;

/// As [`short_wal`], in the old format.
fn old_wal() -> (Disk, Instance) {
    let (mut disk, instance) = short_wal();
    let node = NodeFile::read(&mut disk).unwrap().unwrap();
    let Range { start, end } = node.live_segment_numbers;
    let numbers = [start, end, node.rewrite_first_segment, node.last_durable_block];
    let mut content = CLUSTER.0.to_le_bytes().to_vec();
    content.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    write_length_prefixed(node.name.as_bytes(), &mut content);
    for name in FILE_NAMES {
        disk.remove(name).unwrap();
        disk.write(name, 0, &frame_with_checksum(OLD_FORMAT, &content)).unwrap();
        disk.sync(name).unwrap();
    }
    disk.sync_names().unwrap();
    (disk, instance)
}

/// The format in each copy of the `node` file.
fn formats(disk: &Disk) -> [u16; 2] {
    FILE_NAMES.map(|name| {
        let mut format = [0; 2];
        disk.clone().read(name, b"PICONODE".len() as u64, &mut format).unwrap();
        u16::from_le_bytes(format)
    })
}

fn wal_bytes(disk: &Disk) -> u64 {
    WalLoader::new(disk.clone(), "a").unwrap().reader.bytes()
}

#[test]
fn reading_an_old_directory_changes_nothing() {
    let disk = old_wal().0;
    let calls = disk.0.borrow().mutating_call_count;
    let mut loader = WalLoader::new(disk.clone(), "a").unwrap();
    while loader.next_batch().unwrap().is_some() {}
    assert_eq!(disk.0.borrow().mutating_call_count, calls);
}

#[test]
fn a_start_upgrades_the_format_before_any_wal_write_and_claims_no_votes() {
    let (mut disk, before) = old_wal();
    let bytes = wal_bytes(&disk);
    assert!(start(&disk).unwrap().recovered_from(&before));
    disk.cut_power();
    assert_eq!((formats(&disk), wal_bytes(&disk)), ([FORMAT; 2], bytes));
    assert_eq!(NodeFile::read(&mut disk).unwrap().unwrap().votes, StoredVotes::None);
}

#[test]
fn a_power_loss_at_any_call_of_the_upgrade_loses_nothing() {
    let (old, before) = old_wal();
    let (first_call, mut was_between_copies) = (old.0.borrow().mutating_call_count, false);
    for call in first_call.. {
        let disk = old.fork();
        disk.0.borrow_mut().crash_call_index = Some(call);
        disk.0.borrow_mut().rng = Rng(call as u64);
        if start(&disk).is_ok() {
            break;
        }
        disk.cut_power();
        was_between_copies |= formats(&disk) == [OLD_FORMAT, FORMAT];
        assert!(start(&disk).unwrap().recovered_from(&before), "call {call}");
        assert_eq!(formats(&disk), [FORMAT; 2], "call {call}");
    }
    assert!(was_between_copies);
}

#[test]
fn after_a_start_on_a_full_disk_the_format_is_upgraded_before_the_first_block() {
    for is_copy_on_write in [false, true] {
        let (disk, before) = old_wal();
        let bytes = wal_bytes(&disk);
        disk.0.borrow_mut().is_copy_on_write = is_copy_on_write;
        disk.leave_free(Some(0));
        let mut instance = start(&disk).unwrap();
        assert!(instance.recovered_from(&before));
        instance.value_bytes = 1;
        instance.run(&disk, 2);
        assert_eq!((formats(&disk)[0], wal_bytes(&disk)), (OLD_FORMAT, bytes));

        disk.leave_free(None);
        assert!(instance.settle());
        disk.cut_power();
        assert_eq!(formats(&disk), [FORMAT; 2]);
        assert!(start(&disk).unwrap().recovered_from(&instance));
    }
}
