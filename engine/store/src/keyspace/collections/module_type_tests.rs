//! Tests of the types that share the layout of a list or a hash.

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::Tables;
use crate::collection::CollectionType::{Bloom, Json};
use crate::collection::{CollectionError, Editor};
use crate::keyspace::Keyspace;
use crate::replica_testing::{Group, HASHER, add, fill, receive};

fn open(tables: &mut Tables) -> Keyspace<'_> {
    Keyspace::new(tables, HASHER, UnixMillis(0), Version::ZERO, None)
}

#[test]
fn a_module_type_and_its_layout_refuse_each_other() {
    for kind in [Json, Bloom] {
        for (stored, wanted) in [(kind, kind.layout().into()), (kind.layout().into(), kind)] {
            let mut tables = Tables::new();
            let mut keyspace = open(&mut tables);
            let (key, refusal) = (keyspace.key(b"k"), Some(CollectionError::WrongType));
            for number in 0..30 {
                keyspace.alter_of_type(key, stored, |it| add(it, number)).unwrap();
                assert_eq!(keyspace.collection_of_type(key, wanted).err(), refusal);
                assert_eq!(keyspace.alter_of_type(key, wanted, |_| ()).err(), refusal);
            }
        }
    }
}

#[test]
fn a_small_document_has_no_spare_capacity() {
    let mut tables = Tables::new();
    let mut keyspace = open(&mut tables);
    let key = keyspace.key(b"k");
    for bytes in 1000..1100 {
        keyspace.alter_of_type(key, Json, |it| it.replace(0, &vec![0; bytes])).unwrap();
        assert!(keyspace.entry_bytes(key).unwrap() < bytes + 128);
    }
}

fn splice(document: &mut Editor<'_>, (action, number): (u8, usize)) {
    let (index, piece) = (number % (document.read().len() + 1), vec![number as u8; number]);
    match action {
        0..3 => document.cut(index..index + number % 4),
        3..6 => document.replace(index, &piece),
        _ => document.insert(index, &piece),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_snapshot_of_a_document_converges_while_changes_splice_it_in_several_places(
        changes in vec(vec((0..10_u8, 1..1500_usize), 1..8), 0..60),
    ) {
        let (mut group, mut copy) = (Group::default(), Tables::new());
        group.execute(HASHER, |it| fill(it, it.key(b"k"), Some(Json)));
        let (mut changes, mut next) = (changes.into_iter(), Some(Cursor::START));
        while let Some(cursor) = next {
            let splices = changes.next().unwrap_or_default();
            let edit = |to: &mut Editor<'_>| splices.into_iter().for_each(|it| splice(to, it));
            let change =
                group.execute(HASHER, |it| it.alter_of_type(it.key(b"k"), Json, edit).unwrap());
            let mut records = change.records_behind_cursor(&group.leader, &HASHER, cursor);
            next = group.leader.write_chunk(&HASHER, cursor, 1000, &mut records);
            receive(&mut copy, HASHER, &records);
        }
        prop_assert_eq!(copy.digest(&HASHER), group.leader.digest(&HASHER));
    }
}
