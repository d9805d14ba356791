//! Tests that an edit leaves the other elements where they are, on the leader and on a follower.

use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;

use crate::apply::apply;
use crate::collection::{Collection, Editor, Kind, prefetch_collections};
use crate::keyspace::{Changes, Keyspace};
use crate::{Defragmenter, KeyHasher, Tables};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
const KEY: &[u8] = b"k";

/// A leader and a follower with one collection.
struct Replicas {
    tables: [Tables; 2],
    kind: Kind,
    version: Version,
}

impl Replicas {
    fn new(kind: Kind) -> Self {
        Self { tables: [Tables::new(), Tables::new()], kind, version: Version::ZERO }
    }

    fn with_list(len: u8, element_bytes: usize) -> Self {
        let mut replicas = Self::new(Kind::List);
        for number in 0..len {
            replicas.edit(|list| list.insert(0, &vec![number; element_bytes]));
        }
        replicas
    }

    fn run(&mut self, run: impl FnOnce(&mut Keyspace<'_>)) {
        self.version = self.version.next();
        let ([leader, follower], mut changes) = (&mut self.tables, Changes::default());
        run(&mut Keyspace::new(leader, HASHER, UnixMillis(0), self.version, Some(&mut changes)));
        prefetch_collections([(&follower.selected, HASHER.hash(KEY))].into_iter());
        apply(follower, HASHER, &changes.records.into(), &mut Vec::new()).unwrap();
        assert_eq!(leader.digest(&HASHER), follower.digest(&HASHER));
    }

    /// Returns the number of elements that have a new address on either replica.
    fn edit(&mut self, edit: impl FnOnce(&mut Editor<'_>)) -> usize {
        let (before, kind) = (self.addresses(), self.kind);
        self.run(|keyspace| keyspace.alter(keyspace.key(KEY), kind, edit).unwrap());
        let has_moved = |new: &&(u8, _)| before.iter().any(|old| old.0 == new.0 && old.1 != new.1);
        self.addresses().iter().filter(has_moved).count()
    }

    fn read(&self) -> [Collection<'_>; 2] {
        self.tables.each_ref().map(|tables| {
            let found = tables.selected.collection(HASHER.hash(KEY), KEY).unwrap();
            found.unwrap_or(Collection::empty(self.kind))
        })
    }

    /// The first byte of each element, and its two addresses.
    fn addresses(&self) -> Vec<(u8, [*const u8; 2])> {
        let [leader, follower] = self.read().map(Collection::iter);
        leader.zip(follower).map(|(a, b)| (a.name[0], [a.name.as_ptr(), b.name.as_ptr()])).collect()
    }
}

#[test]
fn a_growing_small_list_is_copied_only_a_few_times() {
    let ends: [fn(usize) -> usize; 3] = [|_| 0, |len| len, |len| len % 2 * len];
    for (end, copies_max) in ends.into_iter().zip([7, 7, 14]) {
        let mut replicas = Replicas::with_list(20, 30);
        let push =
            |len: &usize| replicas.edit(|list| list.insert(end(*len), &[*len as u8; 30])) > 0;
        let copies = (20..128).filter(push).count();
        assert!(copies <= copies_max && !replicas.read()[0].is_large(), "{copies} copies");
    }
}

#[test]
fn a_small_queue_is_seldom_copied() {
    let (mut replicas, mut copies) = (Replicas::with_list(70, 30), 0);
    for number in 70..=255 {
        copies += replicas.edit(|list| list.insert(0, &[number; 30])).min(1);
        assert_eq!(replicas.edit(|list| list.cut(70..71)), 0);
    }
    assert!(copies < 15, "{copies} copies");
}

#[test]
fn pushes_to_a_large_list_move_no_element() {
    let mut replicas = Replicas::with_list(60, 100);
    assert!(replicas.read()[0].is_large());
    for len in 60..120 {
        assert_eq!(replicas.edit(|list| list.insert(len % 2 * len, &[len as u8; 100])), 0, "{len}");
    }
}

#[test]
fn pops_from_a_large_list_move_no_element() {
    let mut replicas = Replicas::with_list(60, 100);
    for len in (20..60).rev() {
        let index = len % 2 * len;
        assert_eq!(replicas.edit(|list| list.cut(index..index + 1)), 0, "{len}");
    }
}

#[test]
fn a_hash_that_has_grown_is_edited_where_it_is() {
    let mut replicas = Replicas::new(Kind::Hash);
    for field in 0..50 {
        replicas.edit(|hash| assert!(hash.set(&[field], &[0; 40])));
    }
    let address = replicas.addresses()[0].1[0];
    let moved = replicas.edit(|hash| {
        hash.set(&[7], &[1; 40]);
        assert_eq!(hash.read().at(0).unwrap().name.as_ptr(), address);
    });
    assert_eq!(moved, 0);
}

/// The memory limit would not count the rest of its old block.
#[test]
fn a_hash_that_has_shrunk_moves_to_a_smaller_allocation() {
    let mut replicas = Replicas::new(Kind::Hash);
    for field in 0..50 {
        replicas.edit(|hash| assert!(hash.set(&[field], &[0; 40])));
    }
    let moved = replicas.edit(|hash| (35..50).for_each(|field| assert!(hash.remove(&[field]))));
    assert_eq!(moved, 35);
}

#[test]
fn a_shrinking_small_list_frees_its_capacity() {
    let mut replicas = Replicas::with_list(120, 30);
    for len in (1..120).rev() {
        replicas.edit(|list| list.cut(0..1));
        assert!(Defragmenter::default().advance(&mut replicas.tables[0].selected, &mut 100_000));
        assert!(replicas.tables[0].selected.bytes() < 2 * 31 * len + 200, "{len}");
    }
    assert_eq!(replicas.tables[0].bytes(), Replicas::with_list(1, 30).tables[0].bytes());
}

#[test]
fn edits_in_place_are_rolled_back() {
    for first in 0..3 {
        let mut replicas = Replicas::with_list(40, 30);
        let before = replicas.tables[0].digest(&HASHER);
        replicas.run(|keyspace| {
            let (key, other) = (keyspace.key(KEY), keyspace.key(b"other"));
            keyspace.begin_undo_log(None);
            for step in first..first + 4 {
                match step % 3 {
                    0 => keyspace.alter(key, Kind::List, |list| list.insert(0, b"new")).unwrap(),
                    1 => _ = keyspace.set_expires(key, Some(UnixMillis(9))),
                    _ => keyspace.rename(key, keyspace.database(), other),
                }
            }
            keyspace.undo();
        });
        assert_eq!(replicas.tables[0].digest(&HASHER), before);
    }
}
