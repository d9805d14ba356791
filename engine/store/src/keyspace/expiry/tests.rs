//! A hash with expiring fields against a model, a follower and a snapshot in progress.

use std::collections::BTreeMap;

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::apply::apply;
use crate::collection::Kind::Hash;
use crate::collection::testing::steps_of;
use crate::collection::{Collection, Editor};
use crate::keyspace::{Changes, Keyspace};
use crate::table::SWEEP_FIELDS_MAX;
use crate::{ClockHand, KeyHasher, Policy, Tables, Victims};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

/// The value and the expiry time of each live field.
type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<UnixMillis>)>;

fn name(number: usize) -> Vec<u8> {
    number.to_string().into_bytes()
}

fn open(tables: &mut Tables, now: u64) -> Keyspace<'_> {
    Keyspace::new(tables, HASHER, UnixMillis(now), Version::unpacked(now), None)
}

/// The hash `k`, of which `expiring` fields expire at time 10 and `lasting` fields at time 20.
fn tables_with(expiring: usize, lasting: usize) -> Tables {
    let mut tables = Tables::new();
    let mut keyspace = open(&mut tables, 1);
    let fill = |hash: &mut Editor<'_>| {
        for number in 0..expiring + lasting {
            let at = UnixMillis(if number < expiring { 10 } else { 20 });
            hash.set_with_expiry(&name(number), b"v", Some(at));
        }
    };
    keyspace.alter(keyspace.key(b"k"), Hash, fill).unwrap();
    tables
}

fn contents(hash: Collection<'_>) -> Model {
    hash.iter_with_expiry().map(|(it, at)| (it.name.to_vec(), (it.value.to_vec(), at))).collect()
}

fn edit(hash: &mut Editor<'_>, model: &mut Model, now: u64, (action, number): (u8, usize)) {
    let (field, value) = (name(number % 23), vec![action; number % 40]);
    let times = [None, Some(now + 1), Some(now + 30), Some(1 << 43), Some(i64::MAX as u64)];
    let at = times[number % times.len()].map(UnixMillis);
    match (action % 4, model.get_mut(&field)) {
        (0, _) => assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
        (1, old) if at.is_some() => {
            assert_eq!(hash.set_expiry_if_exists(&field, at.unwrap()), old.is_some());
            if let Some(old) = old {
                old.1 = at;
            }
        }
        (1 | 2, Some(old)) => {
            hash.set_expiry(&field, at);
            old.1 = at;
        }
        _ => assert_eq!(
            hash.set_with_expiry(&field, &value, at),
            model.insert(field, (value, at)).is_none()
        ),
    }
}

fn assert_reads_equal(keyspace: &mut Keyspace<'_>, model: &Model) {
    let (key, mut is_listed) = (keyspace.key(b"k"), false);
    keyspace.walk(0, 1, |_| std::mem::replace(&mut is_listed, true));
    assert_eq!([is_listed, keyspace.get(key).is_some()], [!model.is_empty(); 2]);
    let hash = keyspace.collection(key, Hash).unwrap();
    assert_eq!((hash.len(), &contents(hash)), (model.len(), model));
    assert!((0..=hash.len()).filter_map(|index| hash.at(index)).eq(hash.iter()));
    for field in (0..23).map(name) {
        let expected = model.get(&field).map(|(value, at)| (&value[..], *at));
        assert_eq!(
            (hash.get_with_expiry(&field), hash.get(&field)),
            (expected, expected.unzip().0)
        );
    }
    let mut scanned = Vec::new();
    let mut cursor = hash.scan(0, 7, |it| scanned.push(it.name));
    while cursor != 0 {
        cursor = hash.scan(cursor, 200, |it| scanned.push(it.name));
    }
    scanned.sort_unstable();
    assert!(scanned.iter().eq(model.keys()));
    let mut copies = Tables::new();
    let mut copies = open(&mut copies, 0);
    copies.restore(key, &keyspace.dump(key, usize::MAX).unwrap().0).unwrap();
    assert_eq!(&contents(copies.collection(key, Hash).unwrap()), model);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn reads_and_replicas_equal_a_model_through_edits_expiry_and_rollbacks(
        steps in vec((any::<u8>(), 0..10_000_usize), 100),
    ) {
        for expiring in [5, 509, 640] {
            run_steps(expiring, &steps);
        }
    }
}

fn run_steps(expiring: usize, steps: &[(u8, usize)]) {
    let [mut leader, mut follower] = [(); 2].map(|()| tables_with(expiring, 3));
    let key = open(&mut leader, 1).key(b"k");
    let mut model = contents(open(&mut leader, 1).collection(key, Hash).unwrap());
    let (mut staged, mut cursor) = (Tables::new(), Cursor::START);
    let receive = |replica: &mut Tables, records: Vec<u8>| {
        apply(replica, HASHER, &records.into(), &mut Vec::new()).unwrap();
    };
    for (now, &step) in (8..).zip(steps) {
        model.retain(|_, (_, at)| at.is_none_or(|at| at.0 > now));
        let (mut changes, version) = (Changes::default(), Version::unpacked(now));
        let mut keyspace =
            Keyspace::new(&mut leader, HASHER, UnixMillis(now), version, Some(&mut changes));
        keyspace.begin_undo_log(None);
        assert_reads_equal(&mut keyspace, &model);
        let mut edited = model.clone();
        keyspace.alter(key, Hash, |hash| edit(hash, &mut edited, now, step)).unwrap();
        if step.0 < 64 {
            keyspace.undo();
        } else {
            model = edited;
        }
        receive(&mut staged, changes.records_behind_cursor(&leader, &HASHER, cursor));
        receive(&mut follower, changes.records);
        let mut chunk = Vec::new();
        cursor = leader.write_chunk(&HASHER, cursor, 1000, &mut chunk).unwrap_or(Cursor::START);
        receive(&mut staged, chunk);
        if cursor == Cursor::START {
            let state = |it: &Tables| (it.digest(&HASHER), it.selected.hashes_with_field_ttl());
            assert_eq!(
                [state(&std::mem::take(&mut staged)), state(&follower)],
                [state(&leader); 2]
            );
        }
    }
}

#[test]
fn a_rename_replicates_every_field_that_it_deletes() {
    let [mut leader, mut follower] = [(); 2].map(|()| tables_with(514, 1));
    let (mut changes, version) = (Changes::default(), Version::unpacked(10));
    let mut keyspace =
        Keyspace::new(&mut leader, HASHER, UnixMillis(10), version, Some(&mut changes));
    keyspace.rename(keyspace.key(b"k"), keyspace.database(), keyspace.key(b"new"));
    assert_eq!(apply(&mut follower, HASHER, &changes.records.into(), &mut Vec::new()), Ok(true));
    assert_eq!(follower.digest(&HASHER), leader.digest(&HASHER));
}

#[test]
fn a_read_does_not_visit_the_expired_fields() {
    let mut tables = tables_with(5000, 3);
    let mut keyspace = open(&mut tables, 10);
    let (live, steps) =
        steps_of(|| contents(keyspace.collection(keyspace.key(b"k"), Hash).unwrap()));
    assert!(live.len() == 3 && steps < 50, "{steps}");
}

#[test]
fn sweeps_delete_a_bounded_number_of_fields_until_none_has_expired() {
    let mut tables = tables_with(2 * SWEEP_FIELDS_MAX + 5, 3);
    let deleted = [10, 11, 12, 13].map(|now| open(&mut tables, now).sweep(2048).1);
    assert_eq!(deleted, [SWEEP_FIELDS_MAX, SWEEP_FIELDS_MAX, 5, 0]);
    assert_eq!(tables.first_expiry(), Some(UnixMillis(20)));
}

#[test]
fn a_string_ends_the_count_of_the_hash_that_it_replaces() {
    for mut tables in [tables_with(1, 0), tables_with(600, 0)] {
        assert_eq!(tables.selected.hashes_with_field_ttl(), 1);
        let mut keyspace = open(&mut tables, 2);
        keyspace.put(keyspace.key(b"k"), b"v", None);
        assert_eq!(tables.selected.hashes_with_field_ttl(), 0);
    }
}

#[test]
fn volatile_eviction_neither_takes_the_hash_nor_forgets_that_its_fields_expire() {
    let (mut tables, mut victims) = (tables_with(1, 1), Victims::default());
    let table = (0, &mut tables.selected);
    ClockHand::default().advance(Policy::VolatileTtl, &HASHER, table, (&mut 9, 9), &mut victims);
    assert!(victims.is_empty() && tables.first_expiry() == Some(UnixMillis(10)));
}

/// A leader that has hidden 2000 fields at time 10, its follower, and a snapshot of it.
fn replicas_after_a_read() -> [Tables; 3] {
    let [mut leader, mut follower] = [(); 2].map(|()| tables_with(2000, 3));
    let (mut changes, version) = (Changes::default(), Version::unpacked(10));
    let mut keyspace =
        Keyspace::new(&mut leader, HASHER, UnixMillis(10), version, Some(&mut changes));
    assert_eq!(live_count(&mut keyspace), 3);
    apply(&mut follower, HASHER, &changes.records.into(), &mut Vec::new()).unwrap();
    let (mut snapshot, mut chunks, mut next) = (Tables::new(), Vec::new(), Some(Cursor::START));
    while let Some(cursor) = next {
        next = leader.write_chunk(&HASHER, cursor, chunks.len() + 1000, &mut chunks);
    }
    apply(&mut snapshot, HASHER, &chunks.into(), &mut Vec::new()).unwrap();
    [leader, follower, snapshot]
}

fn live_count(keyspace: &mut Keyspace<'_>) -> usize {
    keyspace.collection(keyspace.key(b"k"), Hash).unwrap().len()
}

#[test]
fn hidden_fields_stay_hidden_and_are_swept_under_a_slower_clock() {
    for mut tables in replicas_after_a_read() {
        assert_eq!(live_count(&mut open(&mut tables, 5)), 3);
        assert_eq!(open(&mut tables, 6).sweep(2048).1 + open(&mut tables, 7).sweep(2048).1, 2000);
    }
}

#[test]
fn a_field_written_under_a_slower_clock_is_live_and_its_rollback_reveals_none() {
    let [_, mut tables, _] = replicas_after_a_read();
    let mut keyspace = open(&mut tables, 5);
    keyspace.begin_undo_log(None);
    let write = |hash: &mut Editor<'_>| hash.set_with_expiry(b"0", b"v", Some(UnixMillis(8)));
    assert_eq!(keyspace.alter(keyspace.key(b"k"), Hash, write), Ok(true));
    assert_eq!(live_count(&mut keyspace), 4);
    keyspace.undo();
    assert_eq!(live_count(&mut keyspace), 3);
}
