//! For tests: a leader with a follower, and random writes to large values.

use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;

use crate::apply::apply;
use crate::collection::{CollectionType, Editor, Kind};
use crate::keyspace::{Changes, Key, Keyspace};
use crate::{KeyHasher, LONG_VALUE_BYTES_MIN, Tables};

pub(crate) const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
pub(crate) const EXPIRY: Option<UnixMillis> = Some(UnixMillis(9));

pub(crate) fn add(editor: &mut Editor<'_>, number: usize) {
    let name = format!("{number:0200}").into_bytes();
    match editor.read().layout() {
        Kind::Hash | Kind::Stream => _ = editor.set(&name, b"value"),
        Kind::Set => _ = editor.add(&name),
        Kind::SortedSet => _ = editor.set_score(&name, number as f64),
        Kind::List => editor.insert(0, &name),
    }
}

/// Writes a large collection of this kind, or a long string for `None`.
pub(crate) fn fill(keyspace: &mut Keyspace<'_>, key: Key<'_>, kind: Option<CollectionType>) {
    match kind {
        Some(kind) => {
            let (new, ()) = keyspace.build_of_type(kind, |it| (0..30).for_each(|n| add(it, n)));
            keyspace.store(key, new);
        }
        None => keyspace.put_meta(key, &vec![7; LONG_VALUE_BYTES_MIN], b"text/plain", None),
    }
}

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) leader: Tables,
    pub(crate) follower: Tables,
    pub(crate) version: Version,
}

impl Group {
    pub(crate) fn execute(
        &mut self,
        hasher: KeyHasher,
        run: impl FnOnce(&mut Keyspace<'_>),
    ) -> Changes {
        self.version = self.version.next();
        let mut changes = Changes::default();
        let (tables, now) = (&mut self.leader, UnixMillis(0));
        run(&mut Keyspace::new(tables, hasher, now, self.version, Some(&mut changes)));
        assert_eq!(receive(&mut self.follower, hasher, &changes.records), changes.has_rename);
        changes
    }
}

pub(crate) fn receive(replica: &mut Tables, hasher: KeyHasher, records: &[u8]) -> bool {
    apply(replica, hasher, &records.to_vec().into(), &mut Vec::new()).unwrap()
}

pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        HASHER.hash(&self.0.to_le_bytes()) as usize % end
    }
}

pub(crate) fn step(keyspace: &mut Keyspace<'_>, rng: &mut Rng) {
    let [own, database] = [(); 2].map(|()| Database::of_node(rng.below(5) as u8 / 4).unwrap());
    let names = [(); 2].map(|()| [rng.below(4) as u8]);
    let [key, other] = names.each_ref().map(|name| keyspace.key(name));
    keyspace.select(own);
    match (rng.below(40), keyspace.get_no_touch(key).map(|entry| entry.collection_type())) {
        (0, _) => keyspace.clear_and_keep(),
        (1, _) => _ = keyspace.remove(key),
        (2, _) => keyspace.put(key, b"short", None),
        (3, _) => fill(keyspace, key, None),
        (_, None) => {
            fill(keyspace, key, Some(CollectionType::ALL[rng.below(CollectionType::ALL.len())]));
        }
        (4..8, _) => _ = keyspace.set_expires(key, EXPIRY),
        (8..22, _) if (own, key.bytes) != (database, other.bytes) => {
            keyspace.rename(key, database, other);
        }
        (_, Some(None)) => keyspace.patch(key, 1, &[rng.below(256) as u8]),
        (22..28, Some(Some(kind))) => keyspace.alter_of_type(key, kind, |it| it.cut(0..1)).unwrap(),
        (_, Some(Some(kind))) => {
            keyspace.alter_of_type(key, kind, |it| add(it, rng.below(99))).unwrap();
        }
    }
}
