//! A staged change has the same result as one that is applied at once.

use piccolo_schema::ids::{ClusterId, Term, Version};
use piccolo_schema::time::UnixMillis;

use super::*;
use crate::Entry;
use crate::collection::Element;
use crate::collection::Kind;
use crate::records::Rename;

const LARGE: usize = EDIT_OPERATIONS_MIN + 1;

fn encode(database: u8, record: &Record<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.write_in(Database::of_node(database).unwrap(), &mut bytes);
    bytes
}

fn alter(database: u8, key: &[u8], kind: Kind, operations: &[u8]) -> Vec<u8> {
    let seq = operations.len() as u64;
    let (expires, version) = (Some(UnixMillis(seq)), Version { term: Term(1), seq });
    encode(database, &Record::Alter(Alter { key, kind: kind.into(), operations, expires, version }))
}

/// Pushes to a list, in which an operation that is lost, repeated or reordered shows.
fn push(database: u8, key: &[u8], count: usize) -> Vec<u8> {
    let mut operations = Vec::new();
    for number in 0..count {
        Operation::Insert(0, format!("{number:32}").as_bytes()).write(&mut operations);
    }
    alter(database, key, Kind::List, &operations)
}

fn rename(database: u8, key: &[u8], target: &[u8]) -> Vec<u8> {
    let (expires, version) = (None, Version::ZERO);
    let rename = Rename { key, database: Database::FIRST, target, expires, version };
    encode(database, &Record::Rename(rename))
}

/// Applies a change to `base` in both ways, and compares. Returns the number of staged edits.
#[track_caller]
fn count_staged_edits(base: &[u8], change: &[&[u8]]) -> usize {
    let (hasher, change) = (KeyHasher::new(ClusterId(7)), Bytes::from(change.concat()));
    let [mut expected, mut tables] = [(); 2].map(|()| {
        let mut tables = Tables::new();
        apply(&mut tables, hasher, &Bytes::copy_from_slice(base), &mut Vec::new()).unwrap();
        tables
    });
    let mut staged = StagedChange::new(&change).unwrap();
    let steps = (0..1000).take_while(|_| staged.step(&tables, hasher)).count();
    let edits = staged.finished.len();
    assert!(steps >= edits * LARGE / STEP_OPERATIONS);
    let result = staged.apply(&mut tables, hasher, &mut Vec::new());
    assert_eq!(result, apply(&mut expected, hasher, &change, &mut Vec::new()));
    let state = |it: &Tables| (it.digest(&hasher), it.len(), it.database());
    assert_eq!(state(&tables), state(&expected));
    edits
}

#[test]
fn an_edit_starts_from_the_stored_collection_of_its_database() {
    let edit = push(0, b"k", LARGE);
    for base in [Vec::new(), push(0, b"k", 2), push(0, b"k", 500), push(1, b"k", 2)] {
        assert_eq!(count_staged_edits(&base, &[&edit]), 1);
    }
}

#[test]
fn an_edit_follows_the_earlier_records_of_its_change() {
    let (base, edit) = ([push(0, b"k", 2), push(1, b"j", 3)].concat(), push(0, b"k", LARGE));
    for (earlier, edits) in [
        (encode(0, &Record::Delete(b"k")), 1),
        (encode(0, &Record::Clear), 1),
        (encode(1, &Record::Clear), 1),
        (push(0, b"k", 3), 1),
        (push(1, b"k", LARGE), 2),
        ([push(0, b"k", 3), push(0, b"j", 3)].concat(), 0),
        (rename(0, b"k", b"j"), 0),
        (rename(1, b"j", b"k"), 0),
    ] {
        assert_eq!(count_staged_edits(&base, &[&earlier, &edit]), edits);
    }
}

#[test]
fn many_small_records_are_one_edit_that_later_records_see() {
    let edit = push(0, b"k", 3).repeat(LARGE.div_ceil(3));
    assert_eq!(count_staged_edits(&[], &[&edit, &rename(0, b"k", b"j")]), 1);
}

#[test]
fn a_collection_that_is_much_larger_than_its_edit_is_not_copied() {
    let (edit, mut operations) = (push(0, b"k", LARGE), Vec::new());
    let element = vec![0; edit.len() * COPIED_BYTES_PER_EDIT_BYTE_MAX];
    Operation::Insert(0, &element).write(&mut operations);
    assert_eq!(count_staged_edits(&alter(0, b"k", Kind::List, &operations), &[&edit]), 0);
}

/// The WAL needs a newer format for such records.
#[test]
fn a_field_expiry_that_the_edit_removes_again_is_noticed() {
    let (field, mut timed, mut plain) = (Element { name: b"f", value: &[0; 32] }, vec![], vec![]);
    Operation::SetExpiring(field, UnixMillis(9)).write(&mut timed);
    Operation::Set(field).write(&mut plain);
    let [timed, plain] = [timed, plain.repeat(LARGE)].map(|it| alter(0, b"k", Kind::Hash, &it));
    assert_eq!(count_staged_edits(&[], &[&timed, &plain]), 1);
}

#[test]
fn a_change_that_does_not_fit_fails_as_it_does_at_once() {
    let edit = push(0, b"k", LARGE);
    let string = encode(0, &Record::Put(Entry::new(b"k", b"v", Version::ZERO)));
    assert_eq!(count_staged_edits(&string, &[&edit]), 0);
    assert_eq!(count_staged_edits(&[], &[&edit, &alter(0, b"k", Kind::List, b"?")]), 0);
    assert_eq!(count_staged_edits(&[], &[&edit, b"?"]), 1);
}
