//! Tests of diffs and checksums between replicas whose entries or representations differ.

use piccolo_schema::comparison::ChecksumCursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;

use super::*;
use crate::collection::{CollectionType, Kind};
use crate::keyspace::Keyspace;
use crate::replica_testing::{Group, HASHER, Rng, add, receive, step};

/// The listing of `base` from the hash `from`, as a leader learns it.
fn query(leader: &Tables, base: &Tables, from: u64, bytes: usize) -> Listing {
    let own = leader.list(&HASHER, from..=u64::MAX, bytes);
    let theirs = base.list(&HASHER, own.hashes(), 2 * bytes);
    let differences = theirs.encode_differences(&own.digests());
    assert_eq!(
        own.with_differences(&HASHER, *theirs.hashes().end(), &differences).unwrap(),
        theirs
    );
    theirs
}

fn snapshot_of(tables: &Tables) -> Tables {
    let (mut records, mut copy) = (Vec::new(), Tables::new());
    assert_eq!(tables.write_chunk(&HASHER, Cursor::START, usize::MAX, &mut records), None);
    receive(&mut copy, HASHER, &records);
    copy
}

fn checksums(tables: &Tables, from: ChecksumCursor) -> Vec<u64> {
    let first = tables.checksum(&HASHER, from);
    let parts = std::iter::successors(Some(first), |it| Some(tables.checksum(&HASHER, it.next?)));
    parts.map(|part| part.value).collect()
}

/// Writes without a new version, as damage does.
fn keyspace(tables: &mut Tables) -> Keyspace<'_> {
    Keyspace::new(tables, HASHER, UnixMillis(0), Version::ZERO, None)
}

fn write_at_random(keyspace: &mut Keyspace<'_>, rng: &mut Rng) {
    step(keyspace, rng);
    let name = [b'k', rng.below(40) as u8];
    if rng.below(3) == 0 {
        keyspace.remove(keyspace.key(&name));
    } else {
        keyspace.put(keyspace.key(&name), b"value", None);
    }
}

#[test]
fn a_diff_makes_its_base_equal_to_a_leader_that_is_written_meanwhile() {
    for seed in 1..=2 {
        let mut rng = Rng(seed << 32);
        let (mut group, mut chunks_inside) = (Group::default(), 0);
        for round in 0..40 {
            let mut base = snapshot_of(&group.leader);
            for _ in 0..rng.below(8) {
                group.execute(HASHER, |keyspace| write_at_random(keyspace, &mut rng));
            }
            let (mut diff, mut next) = (Vec::new(), Some(Cursor::START));
            while let Some(cursor) = next {
                let listing = query(&group.leader, &base, cursor.below, 1000);
                let changes = group.execute(HASHER, |keyspace| write_at_random(keyspace, &mut rng));
                diff.extend(changes.records_behind_cursor(&group.leader, &HASHER, cursor));
                let (leader, mut chunk) = (&group.leader, Vec::new());
                next = if cursor.place > 0 {
                    chunks_inside += 1;
                    leader.write_chunk(&HASHER, cursor, 3000, &mut chunk)
                } else {
                    leader.write_diff_chunk(&HASHER, &listing, cursor.below, 3000, &mut chunk)
                };
                diff.extend(chunk);
            }
            receive(&mut base, HASHER, &diff);
            assert_eq!(base.digest(&HASHER), group.leader.digest(&HASHER), "{seed}, {round}");
        }
        assert!(chunks_inside > 10, "{chunks_inside}");
    }
}

#[test]
fn a_diff_has_only_the_keys_that_differ() {
    let mut leader = Tables::new();
    let mut writer = keyspace(&mut leader);
    (0..=u8::MAX).for_each(|name| writer.put(writer.key(&[name]), b"old", None));
    let base = snapshot_of(&leader);
    let mut writer = keyspace(&mut leader);
    writer.put(writer.key(b"a"), b"new", None);
    writer.remove(writer.key(b"b"));
    let (listing, mut diff) = (query(&leader, &base, 0, 1 << 20), Vec::new());
    assert_eq!(leader.write_diff_chunk(&HASHER, &listing, 0, 1 << 20, &mut diff), None);
    let mut rest = &diff[..];
    let records = std::iter::from_fn(|| crate::records::take_next(&mut rest).unwrap());
    let mut keys: Vec<_> = records.map(|(_, record)| record.key().unwrap()).collect();
    keys.sort_unstable();
    assert_eq!(keys, [b"a", b"a", b"b"]);
}

/// The snapshot packs a collection that has shrunk, and renumbers the places of a list or stream.
#[test]
fn checksums_do_not_depend_on_the_representation_even_from_an_outdated_cursor() {
    for &kind in CollectionType::ALL {
        let mut tables = Tables::new();
        let key = keyspace(&mut tables).key(b"k");
        keyspace(&mut tables)
            .alter_of_type(key, kind, |it| (0..1500).for_each(|n| add(it, n)))
            .unwrap();
        let inside = tables.checksum(&HASHER, ChecksumCursor::default()).next.unwrap();
        assert!(inside.place > 0);
        for removed in [10, 900, 588] {
            keyspace(&mut tables).alter_of_type(key, kind, |it| it.cut(0..removed)).unwrap();
            let copy = snapshot_of(&tables);
            for from in [ChecksumCursor::default(), inside] {
                assert_eq!(checksums(&tables, from), checksums(&copy, from), "{kind:?}");
            }
        }
    }
}

#[test]
fn a_checksum_changes_with_a_value_an_expiry_or_an_element_in_any_database() {
    let mut tables = Tables::new();
    let mut writer = keyspace(&mut tables);
    let [string, hash] = [b"s", b"h"].map(|name| writer.key(name));
    writer.alter(hash, Kind::Hash, |it| (0..1500).for_each(|n| add(it, n))).unwrap();
    writer.select(Database::SYSTEM);
    writer.put(string, b"value", None);
    let set_field = |it: &mut Keyspace<'_>, number: usize| {
        it.alter(hash, Kind::Hash, |it| it.set(format!("{number:0200}").as_bytes(), b"valuE"))
    };
    for damage in 0..8 {
        let before = checksums(&tables, ChecksumCursor::default());
        let mut writer = keyspace(&mut tables);
        writer.select(if damage < 2 { Database::SYSTEM } else { Database::FIRST });
        match damage {
            0 => writer.put(string, b"valuE", None),
            1 => _ = writer.set_expires(string, Some(UnixMillis(9))),
            _ => _ = set_field(&mut writer, damage).unwrap(),
        }
        assert_ne!(checksums(&tables, ChecksumCursor::default()), before, "{damage}");
    }
}
