//! Tests of renames of large values against a follower and a snapshot in progress.

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;

use crate::collection::CollectionType;
use crate::replica_testing::{EXPIRY, Group, HASHER, Rng, fill, receive, step};
use crate::{Tables, records};

#[test]
fn a_rename_record_has_the_same_effect_as_records_of_the_whole_value() {
    let kinds = || CollectionType::ALL.iter().copied().map(Some).chain([None]);
    for (source, target) in kinds().flat_map(|one| kinds().map(move |other| (one, other))) {
        let run_rename = |is_rewritten: bool| {
            let mut group = Group::default();
            group.execute(HASHER, |keyspace| {
                let [from, to] = [b"a", b"b"].map(|name| keyspace.key(name));
                fill(keyspace, from, source);
                fill(keyspace, to, target);
                keyspace.set_expires(if source == target { from } else { to }, EXPIRY);
            });
            let changes = group.execute(HASHER, |keyspace| {
                let [from, to] = [b"a", b"b"].map(|name| keyspace.key(name));
                if is_rewritten {
                    keyspace.rewrite_under_new_key(from, Database::FIRST, to, false);
                } else {
                    keyspace.rename(from, Database::FIRST, to);
                }
            });
            assert_eq!(records::has_rename(&changes.records), !is_rewritten);
            assert_eq!(changes.records.len() < 50, !is_rewritten);
            assert_eq!(group.leader.digest(&HASHER), group.follower.digest(&HASHER));
            (group.leader.digest(&HASHER), group.follower.bytes())
        };
        assert_eq!(run_rename(false), run_rename(true), "{source:?} over {target:?}");
    }
}

#[test]
fn a_long_string_is_not_copied() {
    let mut group = Group::default();
    group.execute(HASHER, |keyspace| fill(keyspace, keyspace.key(b"a"), None));
    let addresses = |group: &Group, key: &[u8]| {
        [&group.leader, &group.follower]
            .map(|tables| tables.selected.long_value(HASHER.hash(key), key).unwrap().as_ptr())
    };
    let before = addresses(&group, b"a");
    group.execute(HASHER, |keyspace| {
        keyspace.rename(keyspace.key(b"a"), Database::FIRST, keyspace.key(b"b"));
    });
    assert_eq!(addresses(&group, b"b"), before);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_snapshot_ends_equal_wherever_the_renames_of_a_change_cross_its_cursor() {
    for (seed, hash_bits) in (1..).zip([u64::MAX, u64::MAX, 1 << 63]) {
        let (hasher, mut rng) = (HASHER.with_hash_mask(hash_bits), Rng(seed << 32));
        let (mut group, mut staged, mut cursor) = (Group::default(), Tables::new(), Cursor::START);
        let (mut completed, mut renames_inside) = (0, 0);
        for _ in 0..400 {
            let changes = group.execute(hasher, |keyspace| {
                (0..=rng.below(4)).for_each(|_| step(keyspace, &mut rng));
            });
            renames_inside += usize::from(changes.has_rename && cursor.place > 0);
            receive(
                &mut staged,
                hasher,
                &changes.records_behind_cursor(&group.leader, &hasher, cursor),
            );
            let mut chunk = Vec::new();
            let next = group.leader.write_chunk(&hasher, cursor, 3000, &mut chunk);
            receive(&mut staged, hasher, &chunk);
            cursor = next.unwrap_or(Cursor::START);
            if next.is_none() {
                let replicas = [&std::mem::take(&mut staged), &group.follower];
                assert_eq!(
                    replicas.map(|it| it.digest(&hasher)),
                    [group.leader.digest(&hasher); 2]
                );
                completed += 1;
            }
        }
        assert!(
            completed > 10 && renames_inside > 10,
            "{completed} snapshots, {renames_inside} renames"
        );
    }
}

#[test]
fn the_record_of_an_expiry_does_not_copy_a_shared_string() {
    let mut group = Group::default();
    group.execute(HASHER, |keyspace| fill(keyspace, keyspace.key(b"a"), None));
    let changes = group.execute(HASHER, |it| _ = it.set_expires(it.key(b"a"), EXPIRY));
    group.execute(HASHER, |it| _ = it.set_expires(it.key(b"a"), None));
    let shared = group.leader.selected.long_value(HASHER.hash(b"a"), b"a").unwrap().clone();
    group.execute(HASHER, |keyspace| keyspace.apply_records(&changes.records).unwrap());
    let entry = group.leader.selected.get(HASHER.hash(b"a"), b"a").unwrap();
    assert_eq!((entry.value.as_ptr(), entry.expires), (shared.as_ptr(), EXPIRY));
    assert_eq!(group.leader.digest(&HASHER), group.follower.digest(&HASHER));
}
