//! Tests of a slot with collections against a follower and a snapshot in progress.

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::apply::apply;
use crate::collection::{CollectionType, Editor, Kind};
use crate::keyspace::{Changes, Keyspace};
use crate::{KeyHasher, Tables};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

fn add(editor: &mut Editor<'_>, number: usize) {
    let (name, len) = (number.to_string().into_bytes(), editor.read().len());
    match editor.read().layout() {
        Kind::Hash | Kind::Stream => _ = editor.set(&name, &len.to_le_bytes()),
        Kind::Set => _ = editor.add(&name),
        Kind::SortedSet => _ = editor.set_score(&name, len as f64),
        Kind::List if number % 7 == 1 && len > 0 => editor.replace(number % len, &name),
        Kind::List => editor.insert([0, len, number % (len + 1)][number % 3], &name),
    }
}

fn cut(editor: &mut Editor<'_>, number: usize) {
    let (len, count) = (editor.read().len(), number % 17);
    let start = [0, len.saturating_sub(count), number % (len + 1)][number % 3];
    editor.cut(start..start + count);
}

fn change(keyspace: &mut Keyspace<'_>, action: u8, key: u8, number: usize) {
    keyspace.select(Database::of_node(key / 2).unwrap());
    let names = [[key % 2], [1 - key % 2]];
    let [key, other] = names.each_ref().map(|name| keyspace.key(name));
    let any = CollectionType::ALL[number % CollectionType::ALL.len()];
    let kind = keyspace.get_no_touch(key).and_then(|entry| entry.collection_type());
    match (action, kind) {
        (0, _) | (_, None) => {
            let (new, ()) = keyspace
                .build_of_type(any, |editor| (0..200).for_each(|number| add(editor, number)));
            keyspace.store(key, new);
        }
        (1, _) if number % 5 == 1 => keyspace.clear_and_keep(),
        (1, _) => keyspace.put(key, b"string", None),
        (2, _) => _ = keyspace.remove(key),
        (3, _) if number % 2 == 1 => keyspace.copy(key, keyspace.database(), other),
        (3, _) => keyspace.rename(key, keyspace.database(), other),
        (4..20, _) => _ = keyspace.set_expires(key, (number % 2 == 1).then_some(UnixMillis(9))),
        (20..80, Some(kind)) => {
            keyspace.alter_of_type(key, kind, |editor| cut(editor, number)).unwrap();
        }
        (_, Some(kind)) => keyspace.alter_of_type(key, kind, |editor| add(editor, number)).unwrap(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn a_follower_and_a_concurrent_snapshot_equal_the_leader(
        hash_bits in select(&[u64::MAX, 0xff << 56, 1 << 63]),
        keys in 1..5_u8,
        steps in vec((any::<u8>(), 0..12_u8, 0..1000_usize), 400),
    ) {
        let (hasher, mut version) = (HASHER.with_hash_mask(hash_bits), Version::ZERO);
        let [mut leader, mut follower, mut staged] = [(); 3].map(|()| Tables::new());
        let receive = |replica: &mut Tables, records: &[u8]| {
            apply(replica, hasher, &records.to_vec().into(), &mut Vec::new()).unwrap();
        };
        let (mut cursor, mut was_inside) = (Cursor::START, false);
        for (action, key, number) in steps {
            version = version.next();
            let (mut changes, now) = (Changes::default(), UnixMillis(0));
            let mut keyspace = Keyspace::new(&mut leader, hasher, now, version, Some(&mut changes));
            change(&mut keyspace, action, key % keys, number);
            receive(&mut follower, &changes.records);
            receive(&mut staged, &changes.records_behind_cursor(&leader, &hasher, cursor));
            let mut chunk = Vec::new();
            let next = leader.write_chunk(&hasher, cursor, 100, &mut chunk);
            receive(&mut staged, &chunk);
            cursor = next.unwrap_or(Cursor::START);
            was_inside |= cursor.place > 0;
            if next.is_none() {
                let installed = std::mem::take(&mut staged);
                prop_assert_eq!(installed.digest(&hasher), leader.digest(&hasher));
            }
        }
        prop_assert!(was_inside);
        prop_assert_eq!(follower.digest(&hasher), leader.digest(&hasher));
    }
}

#[test]
fn table_size_tracks_collections_as_they_grow_and_shrink() {
    let mut tables = Tables::new();
    let mut keyspace = Keyspace::new(&mut tables, HASHER, UnixMillis(0), Version::ZERO, None);
    let key = keyspace.key(b"k");
    keyspace.put(keyspace.key(b"stays"), b"", None);
    let before = keyspace.slot_bytes();
    for &kind in CollectionType::ALL {
        for number in 0..1200 {
            let edit = if number % 20 == 19 { cut } else { add };
            keyspace.alter_of_type(key, kind, |editor| edit(editor, number)).unwrap();
            keyspace.set_expires(key, (number % 2 == 1).then_some(UnixMillis(9)));
            assert_eq!(keyspace.slot_bytes(), before + keyspace.entry_bytes(key).unwrap());
        }
        assert!(keyspace.collection_of_type(key, kind).unwrap().is_large());
        keyspace.alter_of_type(key, kind, |editor| editor.cut(0..1200)).unwrap();
        assert_eq!((keyspace.len(), keyspace.slot_bytes()), (1, before));
    }
}

#[test]
fn a_string_of_any_length_replaces_a_collection() {
    let mut tables = Tables::new();
    let mut keyspace = Keyspace::new(&mut tables, HASHER, UnixMillis(0), Version::ZERO, None);
    let key = keyspace.key(b"k");
    for (members, bytes) in [(1, 4), (200, crate::LONG_VALUE_BYTES_MIN)] {
        let (set, ()) =
            keyspace.build(Kind::Set, |editor| (0..members).for_each(|number| add(editor, number)));
        keyspace.store(key, set);
        keyspace.put(key, &vec![1; bytes], None);
        assert_eq!(keyspace.string(key).unwrap().unwrap().value, vec![1; bytes]);
    }
}

#[test]
fn a_reused_entry_has_the_size_expiry_and_version_of_a_new_one() {
    let (mut tables, expires, hash) = (Tables::new(), Some(UnixMillis(9)), HASHER.hash(b"k"));
    for number in 1..300 {
        let version = Version::unpacked(number as u64);
        let mut keyspace = Keyspace::new(&mut tables, HASHER, UnixMillis(0), version, None);
        let key = keyspace.key(b"k");
        keyspace.alter(key, Kind::Set, |editor| add(editor, number)).unwrap();
        if number == 200 {
            keyspace.set_expires(key, expires);
        }
    }
    let (bytes, digest, mut new) = (tables.bytes(), tables.digest(&HASHER), Tables::new());
    let collection = tables.selected.take_collection(hash, b"k").unwrap();
    assert!(collection.read().is_large());
    new.put_collection(hash, b"k", collection, expires, Version::unpacked(299));
    assert_eq!((bytes, digest), (new.bytes(), new.digest(&HASHER)));
}
