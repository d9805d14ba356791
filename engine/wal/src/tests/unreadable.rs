//! Tests of bad sectors, which fail a read where other damage returns wrong bytes.

use super::{short_wal, start};
use crate::backup::Backup;
use crate::node_file::{FILE_NAMES, NodeFile};
use crate::segment::{BLOCK_HEADER_BYTES, segment_name};
use crate::simulated::Disk;
use crate::{Directory, DiskError};

/// The error at startup, and the number of bytes that a backup saves.
fn outcome(mut disk: Disk) -> (String, Option<u64>) {
    let error = start(&disk).err().expect("the start is refused");
    assert!(matches!(error, DiskError::Damaged { .. }) && !error.is_transient(), "{error}");
    let saved = Backup::verify(&mut disk).ok().map(|mut backup| {
        assert_eq!(backup.damage.as_ref().map(ToString::to_string), Some(error.to_string()));
        let mut copy = Disk::default();
        let bytes = backup.copy(&mut disk, &mut copy).unwrap();
        assert!(start(&copy).is_ok());
        bytes
    });
    (error.to_string(), saved)
}

#[test]
fn an_unreadable_byte_is_handled_like_a_corrupt_one() {
    let (mut disk, _) = short_wal();
    for (name, unconfirmed_bytes) in
        [(segment_name(1), 0), (segment_name(2), BLOCK_HEADER_BYTES as u64)]
    {
        for at in (0..disk.open(&name).unwrap() - unconfirmed_bytes).step_by(37) {
            let (unreadable, wrong) = (disk.fork(), disk.fork());
            unreadable.make_unreadable(&name, at);
            wrong.0.borrow_mut().file_bytes_mut(&name)[at as usize] ^= 1;
            assert_eq!(outcome(unreadable), outcome(wrong), "{name} at {at}");
        }
    }
}

#[test]
fn an_unreadable_last_block_is_not_mistaken_for_a_torn_tail() {
    let ((mut disk, _), name) = (short_wal(), segment_name(2));
    let bytes = disk.open(&name).unwrap();
    disk.make_unreadable(&name, bytes - 1);
    let (message, saved) = outcome(disk);
    let last_block = bytes - BLOCK_HEADER_BYTES as u64;
    assert!(message.starts_with(&format!("{name} is damaged at byte {last_block}: ")), "{message}");
    assert!(saved.is_some());
}

#[test]
fn a_bad_sector_after_the_valid_blocks_is_harmless() {
    let ((mut disk, instance), name) = (short_wal(), segment_name(1));
    let bytes = disk.open(&name).unwrap();
    disk.write(&name, bytes, &[0; 64]).unwrap();
    disk.make_unreadable(&name, bytes + 8);
    let mut copy = Disk::default();
    Backup::verify(&mut disk).unwrap().copy(&mut disk, &mut copy).unwrap();
    assert!([disk, copy].iter().all(|disk| start(disk).unwrap().recovered_from(&instance)));
}

#[test]
fn a_sector_that_fails_between_the_check_and_the_copy_is_damage() {
    let (mut disk, _) = short_wal();
    let mut backup = Backup::verify(&mut disk).unwrap();
    disk.make_unreadable(&segment_name(2), 80);
    assert!(backup.copy(&mut disk, &mut Disk::default()).unwrap_err().is_damage());
}

#[test]
fn one_unreadable_copy_of_the_node_file_is_recreated_from_the_other() {
    for name in FILE_NAMES {
        let (mut disk, instance) = short_wal();
        disk.make_unreadable(name, 3);
        assert!(Backup::verify(&mut disk).unwrap().damage.is_none());
        let mut next = start(&disk).unwrap();
        assert!(next.recovered_from(&instance));
        next.run(&disk, 2);
        assert!(next.settle() && next.writer.stats.failure_count == 0, "{name}");
        disk.read(name, 0, &mut [0; 8]).unwrap();
    }
}

#[test]
fn a_directory_with_two_unreadable_copies_is_not_taken_for_a_new_one() {
    let mut disk = Disk::default();
    NodeFile::blank("a").write(&mut disk).unwrap();
    for name in FILE_NAMES {
        disk.make_unreadable(name, 3);
    }
    assert!(matches!(start(&disk), Err(DiskError::NodeFile)));
}
