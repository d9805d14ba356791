//! Replies and bits are those observed in Redis 8.8, except for the limits and the stored format.

use piccolo_rdb::bloom::Layer;
use piccolo_resp::Reply;
use proptest::prelude::*;

use super::layout::BloomDecoder;
use super::*;
use crate::tests::fixture::{Slot, slot, with_args};

fn read<R>(slot: &mut Slot, read: impl FnOnce(Collection<'_>) -> R) -> R {
    slot.keyspace(|it| read(it.collection_of_type(it.key(b"f"), Bloom).unwrap()))
}

fn bitmap(slot: &mut Slot) -> Vec<u8> {
    let mut bytes = Vec::new();
    read(slot, |it| layout::read_bitmap(it, 0..header_of(it).unwrap().bitmap_bytes(), &mut bytes));
    bytes
}

fn execute(slot: &mut Slot, words: &[impl AsRef<[u8]>]) -> String {
    let mut command = Vec::new();
    Reply::new(&mut command, false).bulk_array(words);
    with_args(&command, |args| slot.execute(args))
}

fn load(slot: &mut Slot, cursor: usize, chunk: &[u8]) -> String {
    execute(slot, &[b"BF.LOADCHUNK".as_slice(), b"f", cursor.to_string().as_bytes(), chunk])
}

fn with_items(slot: &mut Slot, command: &str, count: usize) -> String {
    let items = (0..count).map(|it| it.to_string());
    execute(slot, &command.split(' ').map(str::to_owned).chain(items).collect::<Vec<_>>())
}

fn resp3(slot: &mut Slot, line: &str) -> Vec<u8> {
    let mut out = Vec::new();
    with_args(format!("{line}\n").as_bytes(), |args| {
        let (command, reply) = (crate::resolve(args).unwrap(), &mut Reply::new(&mut out, true));
        slot.keyspace(|keyspace| crate::run::run_fast_path(command, args, keyspace, reply));
    });
    out
}

/// One layer of 64 bits for two items.
fn small_header() -> Header {
    Parameters { error_rate: 0.2, capacity: 2, expansion: 2, is_non_scaling: false }
        .to_header()
        .unwrap()
}

#[test]
fn a_default_filter_has_the_header_of_redis() {
    let mut slot = slot();
    slot.assert_replies(&[("BF.ADD f a", ":1"), ("BF.MADD f a b b", "*3 :0 :1 :0")]);
    let expected = b"*2\r\n:1\r\n$73\r\n\x02\0\0\0\0\0\0\0\x01\0\0\0\x05\0\0\0\x02\0\0\0\
        \x90\0\0\0\0\0\0\0\x80\x04\0\0\0\0\0\0\x02\0\0\0\0\0\0\0{\x14\xaeG\xe1zt?\
        \xe9\x86/\xb25\x0e&@\x08\0\0\0d\0\0\0\0\0\0\0\0\r\n";
    assert_eq!(resp3(&mut slot, "BF.SCANDUMP f 0"), expected);
    assert_eq!(resp3(&mut slot, "BF.SCANDUMP f 140"), b"*2\r\n:145\r\n$5\r\n\x80\0\0\0\0\r\n");
}

#[test]
fn filters_of_every_age_set_the_bits_of_redis() {
    for (options, capacity, bits) in [
        (0, "*1 :7", b"\x10\0\x80\x01\x10\x04\x010\x10\x88@ \0\0\0\0"),
        (1, "*1 :6", b"\x10\0\x80\x01\x10\x04\x010\x10\x80\0 \0\x08@\0"),
        (4, "*1 :7", b" \x04\0\n\x02\x10\0 B\0\x84\x10\0\0\0\0"),
        (5, "*1 :6", b" \x04\0\n\x02\x10\0 \0\0\x84\x10B\0\0\0"),
    ] {
        let (mut slot, mut header) = (slot(), small_header());
        header.options = options;
        assert_eq!(load(&mut slot, 1, &header.encode()), "+OK");
        slot.assert_replies(&[
            ("BF.MADD f a hello seven77", "*3 :1 :1 :1"),
            ("BF.MEXISTS f a seven77 b", "*3 :1 :1 :0"),
            ("BF.INFO f CAPACITY", capacity),
        ]);
        assert_eq!(bitmap(&mut slot), bits, "{options}");
    }
}

#[test]
fn a_full_filter_grows_or_refuses_items() {
    slot().assert_replies(&[
        ("BF.INSERT f CAPACITY 1 ITEMS a b c d", "*4 :1 :1 :1 :1"),
        (
            "BF.INFO f",
            "*10 +Capacity :7 +Size :248 +Number of filters :3 +Number of items inserted :4 \
             +Expansion rate :2",
        ),
        (
            "BF.INSERT g CAPACITY 2 NONSCALING ITEMS a b c a d",
            "*3 :1 :1 -ERR non scaling filter is full",
        ),
        ("BF.ADD g c", "-ERR non scaling filter is full"),
        ("BF.CARD g", ":2"),
        (
            "BF.INSERT h ERROR 2e-323 CAPACITY 1 EXPANSION 1 ITEMS a b c a",
            "*4 :1 :1 -ERR problem inserting into filter :0",
        ),
    ]);
}

#[test]
fn layers_have_the_sizes_of_redis() {
    for (parameters, size, rate) in [
        ("0.9 1", "bytes:8 bits:64 hashes:4 hashwidth:64", "ratio:0.125"),
        ("0.01 100 EXPANSION 0", "bytes:120 bits:960 hashes:7 ", "ratio:0.01"),
        ("5e-324 1 NONSCALING", "bytes:200 bits:1600 hashes:1075 ", "ratio:4.94066e-324"),
    ] {
        let mut slot = slot();
        slot.run(&format!("BF.RESERVE f {parameters}"));
        let reply = slot.run("BF.DEBUG f");
        assert!(reply.contains(size) && reply.ends_with(rate), "{reply}");
    }
}

#[test]
fn resp3_has_booleans_and_maps() {
    let mut slot = slot();
    assert_eq!(resp3(&mut slot, "BF.INSERT f NONSCALING ITEMS a a"), b"*2\r\n#t\r\n#f\r\n");
    assert_eq!(resp3(&mut slot, "BF.EXISTS f a"), b"#t\r\n");
    assert_eq!(resp3(&mut slot, "BF.INFO f EXPANSION"), b"%1\r\n+Expansion rate\r\n_\r\n");
}

#[test]
fn bad_arguments_get_the_errors_of_redis() {
    slot().assert_replies(&[
        ("BF.RESERVE f x x", "-ERR bad error rate"),
        ("BF.RESERVE f 1 1", "-ERR error rate must be in the range (0.000000, 1.000000)"),
        ("BF.RESERVE f 0.1 1073741825", "-ERR capacity must be in the range [1, 1073741824]"),
        ("BF.RESERVE f 0.1 5 EXPANSION 32769", "-ERR expansion must be in the range [0, 32768]"),
        ("BF.RESERVE f 0.1 5 EXPANSION", "-ERR no expansion"),
        ("BF.RESERVE f 0.1 5 NONSCALING EXPANSION 2", "-Nonscaling filters cannot expand"),
        ("BF.RESERVE f 5e-324 1", "-ERR could not create filter"),
        ("BF.INSERT f CAPACITY 0 ITEMS a", "-Bad capacity"),
        ("BF.INSERT f NOCREATE ITEMS a", "-ERR not found"),
        ("BF.INSERT f NOCREATE ITEMS", "-ERR wrong number of arguments for 'bf.insert' command"),
        ("BF.INSERT f x y", "-Unknown argument received"),
        ("BF.LOADCHUNK f 1 x", "-ERR received bad data"),
        ("BF.LOADCHUNK f 2 x", "-ERR not found"),
        ("BF.RESERVE f 0.01 100", "+OK"),
        ("BF.RESERVE f 0.01 100", "-ERR item exists"),
        ("BF.INFO f x", "-Invalid information value"),
        ("BF.SCANDUMP f x", "-Second argument must be numeric"),
        ("BF.SCANDUMP f -1", "*2 :0 $0"),
        ("BF.LOADCHUNK f 2 xxx", "-ERR received bad data"),
        ("BF.LOADCHUNK f 146 x", "-ERR invalid offset - no link found"),
        ("BF.LOADCHUNK f 146 xx", "-ERR invalid chunk - Too big for current filter"),
    ]);
}

#[test]
fn a_filter_is_neither_a_string_nor_a_hash() {
    let mut slot = slot();
    slot.assert_replies(&[("BF.ADD f a", ":1"), ("HSET h a b", ":1"), ("BF.EXISTS h a", ":0")]);
    for line in ["GET f", "SETBIT f 0 1", "HGETALL f", "HSET f a b", "BF.ADD h a", "BF.CARD h"] {
        assert!(slot.run(line).starts_with("-WRONGTYPE"), "{line}");
    }
}

#[test]
fn a_header_that_contradicts_itself_is_refused() {
    let faults: [fn(&mut Layer); 8] = [
        |it| it.items = 1,
        |it| it.bits = 65,
        |it| (it.bytes, it.bits) = (0, 0),
        |it| it.exponent = 7,
        |it| it.exponent = 64,
        |it| it.hashes += 1,
        |it| (it.hashes, it.bits_per_item) = (u32::MAX, f64::INFINITY),
        |it| it.error_rate = f64::NAN,
    ];
    for fault in faults {
        let mut header = small_header();
        fault(&mut header.layers[0]);
        assert_eq!(load(&mut slot(), 1, &header.encode()), "-ERR received bad data", "{header:?}");
    }
}

#[test]
fn a_command_beyond_a_limit_changes_nothing() {
    let (mut slot, too_large) = (slot(), Bad::Header(HeaderError::TooLarge));
    for (command, count, error) in [
        ("BF.RESERVE f 1e-9 1000000000", 0, too_large),
        ("BF.MADD f", 8000, Bad::TooManyProbes),
        ("BF.INSERT f CAPACITY 1 EXPANSION 1 ITEMS", 1000, Bad::TooManyProbes),
        ("BF.INSERT f CAPACITY 100000000 ITEMS", 2000, Bad::TooManyChangedBlocks),
    ] {
        assert_eq!(with_items(&mut slot, command, count), format!("-{error}"));
        assert_eq!(slot.run("EXISTS f"), ":0");
    }
    let mut header = small_header();
    header.expansion = u32::MAX;
    load(&mut slot, 1, &header.encode());
    slot.assert_replies(&[("BF.MADD f a b c", &format!("-{too_large}")), ("BF.CARD f", ":0")]);
    assert_eq!(bitmap(&mut slot), [0; 8]);
}

#[test]
fn a_write_replicates_only_changed_blocks_and_each_once() {
    let mut slot = slot();
    for (command, count, bytes) in [
        ("BF.RESERVE f 0.01 1000000000", 0, 1..150),
        ("BF.ADD f", 1, 1..1150),
        ("BF.ADD f", 1, 0..1),
        ("BF.RESERVE g 0.01 1000", 0, 1..150),
        ("BF.MADD g", 1000, 1384..1550),
    ] {
        slot.changes.clear();
        with_items(&mut slot, command, count);
        assert!(bytes.contains(&slot.changes.records.len()), "{command}");
    }
}

#[test]
fn an_item_replicates_a_few_bytes_for_each_bit_in_a_filter_of_any_size() {
    for capacity in [3000, 1_000_000, 1_000_000_000] {
        let mut slot = slot();
        slot.run(&format!("BF.RESERVE f 0.01 {capacity}"));
        with_items(&mut slot, "BF.MADD f", 900);
        slot.changes.clear();
        assert_eq!(slot.run("BF.ADD f new"), ":1");
        assert!(slot.changes.records.len() <= 120, "{capacity}: {}", slot.changes.records.len());
    }
}

#[test]
fn too_many_changed_blocks_are_refused_before_any_is_copied() {
    let mut slot = slot();
    slot.run("BF.RESERVE f 0.01 100000000");
    with_items(&mut slot, "BF.MADD f", 100);
    let names: Vec<_> = (0..200).map(|it| it.to_string()).collect();
    read(&mut slot, |stored| {
        let filter = Filter::open(stored, header_of(stored).unwrap(), 0);
        let check = |numbers: &mut dyn Iterator<Item = usize>, items_max: usize| {
            let items = numbers.take(5000).map(|it| names[it].as_bytes());
            filter.check_changed_bytes(items, 5000, items_max * 8 * 128)
        };
        assert_eq!(check(&mut (0..200), 99), Err(Bad::TooManyChangedBlocks));
        // Items that are present or repeated change nothing more.
        assert_eq!(check(&mut (0..200).cycle(), 100), Ok(()));
    });
}

#[test]
fn chunks_shrink_with_the_value_limit_in_whole_kibibytes() {
    let mut slot = slot();
    slot.run("BF.RESERVE f 0.01 10000");
    for (limit, start) in [(3000, "*2 :2049 "), (1, "*2 :1025 ")] {
        slot.value_bytes_max = limit;
        assert!(slot.run("BF.SCANDUMP f 1").starts_with(start), "{limit}");
    }
}

#[test]
fn the_stored_format_stays_the_same() {
    let mut slot = slot();
    slot.run("BF.RESERVE f 0.01 100");
    let header = read(&mut slot, |it| header_of(it).unwrap().encode());
    slot.run("BF.ADD f a");
    load(&mut slot, 145, &[0; 144]);
    load(&mut slot, 131, b"x");
    read(&mut slot, |stored| {
        let mut fields: Vec<_> = stored.iter().map(|it| [it.name, it.value]).collect();
        fields.sort_unstable();
        let expected: [[&[u8]; 2]; 3] =
            [[b"\0", &header], [b"\0\0", b"\x01\0\0\0\0\0\0\0"], [b"\0\0\0\x01", b"\0x"]];
        assert_eq!(fields, expected);
        let mut decoder = BloomDecoder::default();
        let blocks: Vec<_> = stored.iter().filter_map(|it| decoder.push(it)).collect();
        assert_eq!((blocks, decoder.header().unwrap().items), (vec![(128, &b"\0x"[..])], 1));
    });
}

proptest! {
    #[test]
    fn loaded_chunks_overwrite_the_bitmap(
        chunks in prop::collection::vec((0..1000_usize, 0..384_usize, 0..3_u8), 1..8),
    ) {
        let (mut slot, mut model) = (slot(), vec![0; 1384]);
        slot.run("BF.RESERVE f 0.01 1000");
        for (offset, length, byte) in chunks {
            let chunk = &mut model[offset..offset + length];
            chunk.fill(byte);
            prop_assert_eq!(load(&mut slot, offset + length + 1, chunk), "+OK");
        }
        prop_assert_eq!(bitmap(&mut slot), model);
    }

    #[test]
    fn a_damaged_header_is_refused_or_usable(
        damage in prop::collection::vec((0..73_usize, any::<u8>()), 1..3),
    ) {
        let (mut slot, mut header) = (slot(), small_header().encode());
        for (at, byte) in damage {
            header[at] = byte;
        }
        let is_loaded = load(&mut slot, 1, &header) == "+OK";
        slot.run("BF.INSERT f NOCREATE ITEMS a b c d");
        prop_assert_eq!(slot.run("BF.DEBUG f").starts_with('*'), is_loaded);
    }
}
