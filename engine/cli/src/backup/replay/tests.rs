//! Compares the replay with a replica's. In tests, sorters and spools use the disk early.

use std::collections::BTreeMap;

use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::lender::Lender;
use piccolo_store::apply::apply_one;
use piccolo_store::collection::{CollectionType, Editor, Element, Kind, Operation, RangeRemoval};
use piccolo_store::keyspace::{Changes, Keyspace};
use piccolo_store::records::Rename;
use piccolo_store::{Entry, KeyHasher, Tables};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::*;

const HASHER: KeyHasher = KeyHasher::new(ClusterId(1));

type Item = (Vec<u8>, Vec<u8>, Option<UnixMillis>);
type Contents = BTreeMap<(u8, Vec<u8>), (Option<CollectionType>, Option<UnixMillis>, Vec<Item>)>;

#[test]
fn any_records_give_the_keys_that_a_replica_has() {
    for seed in 0..300 {
        let mut random = Random(Xoshiro256PlusPlus::seed_from_u64(seed));
        let (mut tables, mut records) = (Tables::new(), Vec::new());
        // In a short history, some keys have only one record.
        for _ in 0..if seed < 60 { 400 } else { 12 } {
            let encoded = random.record();
            let (database, record) = take_record(&mut &encoded[..]).unwrap();
            if apply_one(&mut tables, HASHER, database, &record, &Lender::default()).is_ok() {
                records.extend(&encoded);
            }
        }
        assert_eq!(replayed(&records), stored(&tables), "seed {seed}: cargo test any_records_give");
    }
}

#[test]
fn patches_and_ranges_of_scores_give_the_keys_that_the_leader_has() {
    for seed in 0..60 {
        let mut random = Random(Xoshiro256PlusPlus::seed_from_u64(seed));
        let (mut tables, mut changes) = (Tables::new(), Changes::default());
        let (now, version) = (UnixMillis(0), Version::unpacked(1));
        let mut keyspace = Keyspace::new(&mut tables, HASHER, now, version, Some(&mut changes));
        for kind in [CollectionType::Json, CollectionType::Bloom, CollectionType::SortedSet] {
            for _ in 0..5 * seed + 5 {
                let name = [kind as u8];
                keyspace.alter_of_type(keyspace.key(&name), kind, |it| random.edit(it)).unwrap();
            }
        }
        assert_eq!(
            replayed(&changes.records),
            stored(&tables),
            "seed {seed}: cargo test patches_and"
        );
    }
}

fn is_unordered(kind: Option<CollectionType>) -> bool {
    kind.is_some_and(|it| matches!(it.layout(), Kind::Hash | Kind::SortedSet))
}

fn item(element: Element<'_>, at: Option<UnixMillis>) -> Item {
    (element.name.to_vec(), element.value.to_vec(), at)
}

fn replayed(records: &[u8]) -> Contents {
    let mut contents = Contents::new();
    let add = |key: Key<'_>, value: Value<'_>| {
        let (mut kind, mut items) = (None, Vec::new());
        match value {
            Value::String { bytes, .. } => items.push((bytes, Vec::new(), None)),
            Value::Collection(mut collection) => {
                kind = Some(collection.kind);
                collection.visit(UnixMillis(0), |element, at| {
                    items.push(item(element, at));
                    Ok(())
                })?;
            }
        }
        if is_unordered(kind) {
            items.sort();
        }
        let name = (key.database, key.name.to_vec());
        assert!(items.is_empty() || contents.insert(name, (kind, key.expires, items)).is_none());
        Ok(())
    };
    replay(&std::env::temp_dir(), Repeats::for_records(1 << 16), |sink| sink(records), add)
        .unwrap();
    contents
}

fn stored(tables: &Tables) -> Contents {
    let mut contents = Contents::new();
    for (database, table) in tables.iter() {
        table.walk(&HASHER, 0, |hash, entry| {
            let mut items = match table.collection(hash, entry.key) {
                Ok(Some(it)) if it.layout() == Kind::Stream => {
                    let items = it.as_stream().items_from(b"");
                    items.map(|it| item(it.to_element(&mut Vec::new()), None)).collect()
                }
                Ok(it) => it.unwrap().iter_with_expiry().map(|(it, at)| item(it, at)).collect(),
                Err(_) => vec![(entry.value.to_vec(), Vec::new(), None)],
            };
            if is_unordered(entry.collection_type()) {
                items.sort();
            }
            if !items.is_empty() {
                let name = (database.number(), entry.key.to_vec());
                contents.insert(name, (entry.collection_type(), entry.expires, items));
            }
            true
        });
    }
    contents
}

struct Random(Xoshiro256PlusPlus);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u64() as usize % end
    }

    fn time(&mut self) -> Option<UnixMillis> {
        Some(UnixMillis(self.below(4) as u64)).filter(|it| it.0 > 0)
    }

    fn string(&mut self) -> Vec<u8> {
        vec![self.below(256) as u8; if self.below(50) == 0 { 3000 } else { self.below(9) }]
    }

    fn edit(&mut self, editor: &mut Editor<'_>) {
        let (stored, name) = (editor.read(), &[0; 40][..self.below(40)]);
        let (kind, index) = (stored.collection_type(), self.below(stored.len() + 1));
        let old = match kind {
            CollectionType::Json => stored.at(index).map(|it| it.name),
            _ => stored.get(name),
        };
        let mut new = old.filter(|it| !it.is_empty()).unwrap_or(&[0; 40]).to_vec();
        let at = self.below(new.len());
        new.splice(at..at + self.below(2), [self.below(256) as u8]);
        match (kind, self.below(12)) {
            (_, 0) => editor.cut(index..index + self.below(6)),
            (CollectionType::Json, 1..6) => editor.insert([0, index][self.below(2)], &new),
            (CollectionType::Json, _) => editor.replace(index, &new),
            (CollectionType::Bloom, _) => _ = editor.set(name, &new),
            _ => _ = editor.set_score(name, self.below(4) as f64 - 2.0),
        }
    }

    fn record(&mut self) -> Vec<u8> {
        let [key, target] = [(); 2].map(|()| &b"kkk"[self.below(4)..]);
        let [own, database] = [(); 2].map(|()| Database::of_node(self.below(2) as u8).unwrap());
        let (value, expires, version) = (&self.string(), self.time(), Version::unpacked(1));
        let (kind, mut operations) =
            ([Kind::List, Kind::Hash, Kind::Stream][self.below(3)], Vec::new());
        let record = match self.below(100) {
            0 => Record::Clear,
            1..4 => Record::Delete(key),
            4..7 => {
                Record::Put(Entry { key, value, is_collection: false, meta: b"", expires, version })
            }
            7..15 => Record::Rename(Rename { key, database, target, expires, version }),
            15..30 => {
                Record::Patch(Patch { key, offset: self.below(20), bytes: value, expires, version })
            }
            _ => {
                (0..20).for_each(|_| self.operation(kind, &mut operations));
                Record::Alter(Alter {
                    key,
                    kind: kind.into(),
                    operations: &operations,
                    expires,
                    version,
                })
            }
        };
        let mut encoded = Vec::new();
        record.write_in(own, &mut encoded);
        encoded
    }

    fn operation(&mut self, kind: Kind, to: &mut Vec<u8>) {
        let (index, value) = (self.below(40) >> self.below(6), &self.string());
        let name = &[0; 40][..index];
        let operation = match (kind, self.below(6)) {
            (Kind::List, 0) => Operation::Cut { index, count: self.below(4) },
            (Kind::List, 1) => Operation::Replace(index, value),
            (Kind::List, _) => Operation::Insert(index, value),
            (_, 0) => Operation::Remove(name),
            (Kind::Stream, 1) => {
                return RangeRemoval::new(name, &[0; 50][..index + self.below(9)]).write(to);
            }
            (_, 1) => Operation::SetExpiry(name, self.time()),
            (Kind::Hash, 2) => Operation::SetExpiring(Element { name, value }, UnixMillis(9)),
            _ => Operation::Set(Element { name, value }),
        };
        operation.write(to);
    }
}
