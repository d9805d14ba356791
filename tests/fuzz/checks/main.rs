//! Runs the fuzz checks of all parsers of untrusted input on randomly corrupted valid messages.
//! Each module states its own invariants. `tests/fuzz` runs the same checks under libFuzzer.

mod collections;
mod conversation;
mod datagram;
mod frame;
mod json;
mod lua;
mod rdb;
mod rdb_samples;
mod resp;
mod samples;
mod script_codecs;
mod scripts;
mod wal;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_sim::for_seeds;
use piccolo_store::collection::{CollectionType, Kind};
use piccolo_store::records::{Alter, Record, Rename};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt, SeedableRng};

/// The number of inputs per check.
const INPUTS: u64 = 20_000;

#[test]
fn a_native_client_survives_corrupt_replies() {
    let replies = samples::replies();
    for_seeds("a_native_client_survives_corrupt_replies", 0..INPUTS, |seed| {
        conversation::check(&corrupted(seed, 2, &replies));
    });
}

#[test]
fn frames_survive_corruption() {
    let frames = [samples::replies(), samples::requests(), samples::batches()].concat();
    for_seeds("frames_survive_corruption", 0..INPUTS, |seed| {
        frame::check(&corrupted(seed, 0, &frames));
    });
}

#[test]
fn commands_survive_corruption() {
    let commands = samples::commands();
    for_seeds("commands_survive_corruption", 0..INPUTS, |seed| {
        resp::check(&corrupted(seed, 1, &commands));
    });
}

#[test]
fn collections_survive_any_command_and_any_operation() {
    let mut never_accepted = collections::names();
    let ran_all_seeds =
        for_seeds("collections_survive_any_command_and_any_operation", 0..INPUTS / 40, |seed| {
            let mut input = [0; 4096];
            Xoshiro256PlusPlus::seed_from_u64(seed).fill_bytes(&mut input);
            let accepted = collections::check(&input);
            never_accepted.retain(|name| !accepted.contains(name));
        });
    // Random input rarely produces several valid arguments in a row. That is left to the fuzzer.
    assert!(!ran_all_seeds || never_accepted.len() < 8, "always refused: {never_accepted:?}");
}

#[test]
fn rdb_files_survive_corruption() {
    let files = rdb_samples::files();
    for_seeds("rdb_files_survive_corruption", 0..INPUTS, |seed| {
        rdb::check(&corrupted(seed, 1, &files));
    });
}

#[test]
fn wal_items_survive_corruption() {
    let put = [&[1, 0][..], &[1; 8], &[1, 0, 0, 0, 1, 0, 0, 0], b"kv"].concat();
    let change = |record: &[u8]| {
        [&[1, 0, 0, 0][..], &[1; 8], &(record.len() as u32).to_le_bytes(), record].concat()
    };
    let alter = |&kind: &CollectionType| {
        // Every operation that this kind of collection supports.
        let operations: &[u8] = match kind.layout() {
            Kind::List => &[3, 0, 2, b'a', 4, 1, 2, b'b', 5, 0, 1],
            Kind::Set => &[1, 2, b'a', 1, 2, b'b', 2, 2, b'a'],
            Kind::Hash | Kind::SortedSet | Kind::Stream => {
                &[1, 2, b'a', 1, 3, 1, b'b', 64, 2, 2, b'a']
            }
        };
        let (key, version, mut record) = (kind.name().as_bytes(), Version::ZERO, Vec::new());
        Record::Alter(Alter { key, kind, operations, expires: None, version }).write(&mut record);
        change(&record)
    };
    let mut items: Vec<_> = CollectionType::ALL.iter().map(alter).collect();
    let rename = |key: &[u8]| {
        let (database, version, mut record) = (Database::FIRST, Version::ZERO, Vec::new());
        Record::Rename(Rename { key, database, target: b"set", expires: None, version })
            .write(&mut record);
        change(&record)
    };
    items.extend([change(&put), rename(b"k"), rename(b"list")]);
    items.extend([[&[5, 0, 0, 0][..], &[2; 16]].concat(), vec![6, 0, 0, 0]]);
    assert!(wal::check(&items.concat()));
    for_seeds("wal_items_survive_corruption", 0..INPUTS / 40, |seed| {
        wal::check(&corrupted(seed, 0, &items));
    });
}

/// This check corrupts real datagrams itself, as directed by its input.
#[test]
fn gossip_survives_corruption() {
    for_seeds("gossip_survives_corruption", 0..INPUTS, |seed| {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut input = vec![0; random.random_range(0..512)];
        random.fill_bytes(&mut input);
        datagram::check(&input);
    });
}

#[test]
fn json_texts_paths_and_patches_survive_corruption() {
    let name = "json_texts_paths_and_patches_survive_corruption";
    check_seed_file(name, include_str!("../seeds/json.txt"), INPUTS / 40, json::check);
}

#[test]
fn script_codecs_survive_corruption() {
    let seeds = include_str!("../seeds/script_codecs.txt");
    check_seed_file("script_codecs_survive_corruption", seeds, INPUTS / 10, script_codecs::check);
}

#[test]
fn scripts_survive_corruption() {
    let seeds = include_str!("../seeds/scripts.txt");
    check_seed_file("scripts_survive_corruption", seeds, INPUTS / 20, scripts::check);
}

/// Gives `check` each line of a seed file, which it must accept, and then corrupted lines.
fn check_seed_file(name: &str, lines: &str, inputs: u64, check: fn(&[u8]) -> bool) {
    let run = || {
        let seeds: Vec<_> = lines.lines().map(unescaped).collect();
        for seed in &seeds {
            assert!(check(seed), "refused: {}", seed.escape_ascii());
        }
        for_seeds(name, 0..inputs, |seed| {
            check(&corrupted(seed, 0, &seeds));
        });
    };
    let thread = std::thread::Builder::new().stack_size(piccolo_script::STACK_BYTES);
    std::thread::scope(|scope| {
        thread.spawn_scoped(scope, run).expect("a thread").join().expect("no failed check");
    });
}

/// Replaces each `\xNN`, the only escape in seed files.
fn unescaped(line: &str) -> Vec<u8> {
    let mut parts = line.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for (digits, rest) in parts.map(|part| part.split_at(2)) {
        bytes.push(u8::from_str_radix(digits, 16).expect("two hexadecimal digits"));
        bytes.extend(rest.bytes());
    }
    bytes
}

/// Builds an input: `any` random control bytes, then up to three messages. Up to three bytes are
/// then changed, and the input is sometimes truncated.
fn corrupted(seed: u64, any: usize, messages: &[Vec<u8>]) -> Vec<u8> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut input = vec![0; any];
    random.fill_bytes(&mut input);
    for _ in 0..random.random_range(1..=3) {
        input.extend_from_slice(&messages[random.random_range(0..messages.len())]);
    }
    for _ in 0..random.random_range(0..=3) {
        let at = random.random_range(0..input.len());
        input[at] = random.random();
    }
    if random.random_ratio(1, 4) {
        input.truncate(random.random_range(0..input.len()));
    }
    input
}
