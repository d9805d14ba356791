//! Tests of renames of large values against a follower and a snapshot in progress.

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;

use crate::apply::apply;
use crate::collection::{Editor, Kind};
use crate::keyspace::{Changes, Key, Keyspace};
use crate::{KeyHasher, LONG_VALUE_BYTES_MIN, Tables, record};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
const EXPIRY: Option<UnixMillis> = Some(UnixMillis(9));

fn add(editor: &mut Editor<'_>, number: usize) {
    let name = format!("{number:0200}").into_bytes();
    match editor.read().kind() {
        Kind::Hash | Kind::Stream => _ = editor.set(&name, b"value"),
        Kind::Set => _ = editor.add(&name),
        Kind::SortedSet => _ = editor.set_score(&name, number as f64),
        Kind::List => editor.insert(0, &name),
    }
}

/// Writes a large collection of this kind, or a long string for `None`.
fn fill(keyspace: &mut Keyspace<'_>, key: Key<'_>, kind: Option<Kind>) {
    match kind {
        Some(kind) => keyspace.replace(key, kind, |it| (0..30).for_each(|n| add(it, n))).unwrap(),
        None => keyspace.put_meta(key, &vec![7; LONG_VALUE_BYTES_MIN], b"text/plain", None),
    }
}

#[derive(Default)]
struct Group {
    leader: Tables,
    follower: Tables,
    version: Version,
    avoids_renames: bool,
}

impl Group {
    fn execute(&mut self, hasher: KeyHasher, run: impl FnOnce(&mut Keyspace<'_>)) -> Changes {
        self.version = self.version.next();
        let mut changes = Changes { avoids_renames: self.avoids_renames, ..Changes::default() };
        let (tables, now) = (&mut self.leader, UnixMillis(0));
        run(&mut Keyspace::new(tables, hasher, now, self.version, Some(&mut changes)));
        assert_eq!(receive(&mut self.follower, hasher, &changes.records), changes.has_rename);
        changes
    }
}

fn receive(replica: &mut Tables, hasher: KeyHasher, records: &[u8]) -> bool {
    apply(replica, hasher, &records.to_vec().into(), &mut Vec::new()).unwrap()
}

#[test]
fn a_rename_record_has_the_same_effect_as_records_of_the_whole_value() {
    let kinds = || Kind::ALL.map(Some).into_iter().chain([None]);
    for (source, target) in kinds().flat_map(|one| kinds().map(move |other| (one, other))) {
        let run_rename = |avoids_renames| {
            let mut group = Group { avoids_renames, ..Group::default() };
            group.execute(HASHER, |keyspace| {
                let [from, to] = [b"a", b"b"].map(|name| keyspace.key(name));
                fill(keyspace, from, source);
                fill(keyspace, to, target);
                keyspace.set_expires(if source == target { from } else { to }, EXPIRY);
            });
            let changes = group.execute(HASHER, |keyspace| {
                keyspace.rename(keyspace.key(b"a"), Database::FIRST, keyspace.key(b"b"));
            });
            assert_eq!(record::has_rename(&changes.records), !avoids_renames);
            assert_eq!(changes.records.len() < 50, !avoids_renames);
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

struct Rng(u64);

impl Rng {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        HASHER.hash(&self.0.to_le_bytes()) as usize % end
    }
}

fn step(keyspace: &mut Keyspace<'_>, rng: &mut Rng) {
    let [own, database] = [(); 2].map(|()| Database::of_node(rng.below(5) as u8 / 4).unwrap());
    let names = [(); 2].map(|()| [rng.below(4) as u8]);
    let [key, other] = names.each_ref().map(|name| keyspace.key(name));
    keyspace.select(own);
    match (rng.below(40), keyspace.get_no_touch(key).map(|entry| entry.kind())) {
        (0, _) => keyspace.clear_and_keep(),
        (1, _) => _ = keyspace.remove(key),
        (2, _) => keyspace.put(key, b"short", None),
        (3, _) => fill(keyspace, key, None),
        (_, None) => fill(keyspace, key, Some(Kind::ALL[rng.below(Kind::ALL.len())])),
        (4..8, _) => _ = keyspace.set_expires(key, EXPIRY),
        (8..22, _) if (own, key.bytes) != (database, other.bytes) => {
            keyspace.rename(key, database, other);
        }
        (_, Some(None)) => keyspace.patch(key, 1, &[rng.below(256) as u8]),
        (22..28, Some(Some(kind))) => keyspace.alter(key, kind, |it| it.cut(0..1)).unwrap(),
        (_, Some(Some(kind))) => keyspace.alter(key, kind, |it| add(it, rng.below(99))).unwrap(),
    }
}

#[test]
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
