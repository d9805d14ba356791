mod flat;

use super::*;
use crate::limits::{FRAME_BYTES_MAX, FRAME_BYTES_TARGET, INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use proptest::prelude::*;

/// The owned data of one generated request or reply.
#[derive(Clone, Debug)]
struct Sample {
    id: u64,
    key: Vec<u8>,
    op: u8,
    text: Vec<u8>,
    meta: Vec<u8>,
    number: u64,
    condition: Condition,
    expiry: Expiry,
}

fn condition() -> impl Strategy<Value = Condition> {
    prop_oneof![
        Just(Condition::Always),
        Just(Condition::Absent),
        Just(Condition::Present),
        any::<u64>().prop_map(Condition::Version),
    ]
}

fn expiry() -> impl Strategy<Value = Expiry> {
    prop_oneof![
        Just(Expiry::Never),
        Just(Expiry::Keep),
        any::<u64>().prop_map(Expiry::InMs),
        any::<u64>().prop_map(Expiry::AtMs),
    ]
}

/// Mostly short, sometimes too long for a frame.
fn text() -> impl Strategy<Value = Vec<u8>> {
    let long = INLINE_BYTES_MAX - 2..INLINE_BYTES_MAX + 200;
    prop_oneof![
        20 => prop::collection::vec(any::<u8>(), 0..40),
        1 => (long, any::<u8>()).prop_map(|(bytes, byte)| vec![byte; bytes]),
    ]
}

fn sample() -> impl Strategy<Value = Sample> {
    let short = || prop::collection::vec(any::<u8>(), 0..20);
    (any::<u64>(), short(), 0..10_u8, text(), short(), any::<u64>(), condition(), expiry())
        .prop_map(|(id, key, op, text, meta, number, condition, expiry)| Sample {
            id,
            key,
            op,
            text,
            meta,
            number,
            condition,
            expiry,
        })
}

impl Sample {
    fn request(&self) -> Request<'_> {
        let Self { condition, expiry, number, .. } = *self;
        let op = match self.op {
            0 => Op::Get(GetKind::Whole),
            1 => Op::Get(GetKind::Head),
            2 => Op::Get(GetKind::UpTo(number as u32)),
            3 => Op::Delete(condition),
            4 => Op::Increment(number as i64),
            5 => Op::Append(&self.text),
            6 => Op::Expire { expiry, condition },
            7 => Op::Scan(Scan {
                cursor: number,
                count: number as u32,
                prefix: &self.meta,
                pattern: &self.key,
            }),
            8 => Op::Topology,
            _ => {
                let value = Value::Here(&self.text);
                Op::Set(Set { value, condition, expiry, meta: &self.meta })
            }
        };
        Request { id: self.id, key: &self.key, op }
    }

    fn reply(&self) -> Reply<'_> {
        let version = self.number;
        let answer = match self.op {
            0 => Answer::Absent,
            1 => Answer::Written { version, created: self.id.is_multiple_of(2) },
            2 => Answer::Number { value: !version as i64, version },
            3 => Answer::Unmet(version),
            4 => Answer::Page { cursor: version, keys: vec![&self.key, &self.meta, &self.text] },
            5 => Answer::Refused(Refusal { reason: Reason::Busy, detail: "too much" }),
            6 => Answer::Unknown("nobody knows"),
            7 => Answer::Topology(topology(version as u16 % 50)),
            _ => Answer::Entry(Entry {
                version,
                expires_at_ms: self.id,
                meta: &self.meta,
                value_bytes: self.text.len() as u32,
                value: (self.op == 8).then_some(Value::Here(&self.text)),
            }),
        };
        Reply { id: self.id, answer }
    }
}

fn topology(ranges: u16) -> Topology {
    let node = Node {
        name: "n".into(),
        client: "127.0.0.1:7379".into(),
        state: "alive".into(),
        zone: String::new(),
        weight: 100,
        shards: 2,
    };
    let leaders = (0..ranges).map(|i| Range { first: i * 9, last: i * 9 + 3, node: i % 2 });
    Topology { nodes: vec![node.clone(), node], leaders: leaders.collect() }
}

/// Decodes every frame in a buffer, with trailing values put back inline. Returns the frame count.
fn for_each_item(mut buffer: &[u8], mut take: impl FnMut(Item<'_>)) -> usize {
    let mut frames = 0;
    while !buffer.is_empty() {
        let Extent { frame, behind } = extent(buffer, FRAME_BYTES_MAX).unwrap().unwrap();
        let (head, rest) = buffer.split_at(frame);
        let (raw, rest) = rest.split_at(behind);
        read(head, |item| take(if behind > 0 { inline_trailing_value(item, raw) } else { item }))
            .unwrap();
        (buffer, frames) = (rest, frames + 1);
    }
    frames
}

fn inline_trailing_value<'a>(item: Item<'a>, raw: &'a [u8]) -> Item<'a> {
    let behind = Value::Behind(raw.len() as u32);
    match item {
        Item::Request(Request { id, key, op: Op::Set(set) }) => {
            assert_eq!(set.value, behind);
            Item::Request(Request { id, key, op: Op::Set(Set { value: Value::Here(raw), ..set }) })
        }
        Item::Reply(Reply { id, answer: Answer::Entry(entry) }) => {
            assert_eq!(entry.value, Some(behind));
            let value = Some(Value::Here(raw));
            Item::Reply(Reply { id, answer: Answer::Entry(Entry { value, ..entry }) })
        }
        item => panic!("{item:?} has no value"),
    }
}

fn encode_requests(all: &[Sample]) -> Vec<u8> {
    let (mut batch, mut buffer) = (RequestBatch::default(), Vec::new());
    for sample in all {
        batch.push(&sample.request(), &mut buffer);
    }
    batch.write(&mut buffer);
    assert!(batch.is_empty());
    buffer
}

fn encode_replies(all: &[Sample]) -> Vec<u8> {
    let (mut batch, mut buffer) = (ReplyBatch::default(), Vec::new());
    for sample in all {
        batch.push(&sample.reply(), &mut buffer);
    }
    batch.write(&mut buffer);
    assert!(batch.is_empty());
    buffer
}

proptest! {
    #[test]
    fn requests_arrive_as_they_were_pushed(all in prop::collection::vec(sample(), 0..30)) {
        let buffer = encode_requests(&all);
        let mut expected = all.iter();
        for_each_item(&buffer, |item| {
            assert_eq!(item, Item::Request(expected.next().unwrap().request()));
        });
        prop_assert!(expected.next().is_none());
    }

    #[test]
    fn replies_arrive_as_they_were_pushed(all in prop::collection::vec(sample(), 0..30)) {
        let buffer = encode_replies(&all);
        let mut expected = all.iter();
        for_each_item(&buffer, |item| {
            assert_eq!(item, Item::Reply(expected.next().unwrap().reply()));
        });
        prop_assert!(expected.next().is_none());
    }

    #[test]
    fn a_frame_read_in_parts_gives_every_item_once(
        all in prop::collection::vec(sample(), 1..30), step in 1..5_usize,
    ) {
        let mut all = all;
        all.retain(|sample| sample.text.len() < 100);
        let buffer = encode_requests(&all);
        let (mut rest, mut ids) = (&buffer[..], Vec::new());
        while let Some(Extent { frame, .. }) = extent(rest, FRAME_BYTES_MAX).unwrap() {
            let mut first = Some(0);
            while let Some(at) = first {
                let mut room = step;
                first = read_from(&rest[..frame], at, |item| {
                    let Item::Request(request) = item else { panic!("a request") };
                    let taken = room > 0;
                    if taken {
                        room -= 1;
                        ids.push(request.id);
                    }
                    taken
                }).unwrap();
            }
            rest = &rest[frame..];
        }
        prop_assert_eq!(ids, all.iter().map(|sample| sample.id).collect::<Vec<_>>());
    }

    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        decode_without_panic(&bytes);
    }

    #[test]
    fn flipped_and_cut_frames_are_read_or_refused(
        all in prop::collection::vec(sample(), 1..6), replies: bool,
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut: prop::sample::Index,
    ) {
        let mut all = all;
        for sample in &mut all {
            sample.text.truncate(50);
        }
        let mut buffer = if replies { encode_replies(&all) } else { encode_requests(&all) };
        for (at, byte) in flips {
            let at = at.index(buffer.len());
            buffer[at] ^= byte;
        }
        decode_without_panic(&buffer);
        decode_without_panic(&buffer[..cut.index(buffer.len())]);
        // Also decode without checking the header first.
        drop(read(&buffer, |_| ()));
    }
}

fn decode_without_panic(buffer: &[u8]) {
    if let Ok(Some(extent)) = extent(buffer, FRAME_BYTES_MAX) {
        assert!(extent.frame <= buffer.len() && extent.behind <= VALUE_BYTES_MAX);
        drop(read(&buffer[..extent.frame], |_| ()));
    }
}

#[test]
fn hello_welcome_and_refusal_arrive() {
    let hello = Hello { protocol: PROTOCOL, features: 5, password: b"secret", name: "me" };
    let welcome = Welcome {
        protocol: 1,
        features: 0,
        cluster: ClusterId(7 << 64 | 9),
        node: "n1",
        value_bytes_max: 1 << 20,
    };
    let refusal = Refusal { reason: Reason::Unauthorised, detail: "no" };
    let mut buffer = Vec::new();
    write_hello(&hello, &mut buffer);
    write_welcome(&welcome, &mut buffer);
    write_refusal(&refusal, &mut buffer);
    let expected = [Item::Hello(hello), Item::Welcome(welcome), Item::Refuse(refusal)];
    let mut expected = expected.iter();
    assert_eq!(for_each_item(&buffer, |item| assert_eq!(&item, expected.next().unwrap())), 3);
}

#[test]
fn a_large_turn_is_cut_into_frames() {
    let (mut batch, mut buffer) = (RequestBatch::default(), Vec::new());
    let value = vec![b'x'; FRAME_BYTES_TARGET / 5];
    for id in 0..100 {
        let set = Set {
            value: Value::Here(&value),
            condition: Condition::Always,
            expiry: Expiry::Never,
            meta: b"",
        };
        batch.push(&Request { id, key: b"k", op: Op::Set(set) }, &mut buffer);
        assert!(batch.len() < 6);
    }
    batch.write(&mut buffer);
    let mut ids = Vec::new();
    let frames = for_each_item(&buffer, |item| {
        let Item::Request(request) = item else { panic!("a request") };
        ids.push(request.id);
    });
    assert!((20..35).contains(&frames), "{frames} frames");
    assert!(ids.into_iter().eq(0..100));
}

#[test]
fn small_requests_of_one_turn_share_a_frame() {
    let get = |id| Request { id, key: b"k", op: Op::Get(GetKind::Whole) };
    let (mut batch, mut buffer) = (RequestBatch::default(), Vec::new());
    for id in 0..1000 {
        batch.push(&get(id), &mut buffer);
    }
    batch.write(&mut buffer);
    assert_eq!(for_each_item(&buffer, |_| ()), 1);
    assert!(buffer.len() < 100_000, "{} bytes", buffer.len());
}

#[test]
fn a_value_may_be_left_to_the_caller() {
    let set = Set {
        value: Value::Behind(5_000_000),
        condition: Condition::Absent,
        expiry: Expiry::Never,
        meta: b"text/plain",
    };
    let mut buffer = Vec::new();
    write_request(&Request { id: 1, key: b"k", op: Op::Set(set) }, &mut buffer);
    let found = extent(&buffer, FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!(found, Extent { frame: buffer.len(), behind: 5_000_000 });
    read(&buffer, |item| {
        assert_eq!(item, Item::Request(Request { id: 1, key: b"k", op: Op::Set(set) }));
    })
    .unwrap();
}

/// A small frame whose list claims many zero-sized requests would be an amplification attack.
#[test]
fn a_list_that_is_larger_than_its_frame_is_refused() {
    // One segment of two words: a struct of one pointer and a tag for `requests`, then a list of
    // half a million structs without content.
    let mut frame = vec![0; 8];
    frame[4] = 4;
    let words: [u64; 4] = [
        // The root: 1 word of data, 1 pointer.
        1 << 32 | 1 << 48,
        // The union's tag is `requests`.
        3,
        // A list of composites, no words in all.
        1 | 7 << 32,
        // Its tag: 500,000 elements of no size.
        500_000 << 2,
    ];
    for word in words {
        frame.extend(word.to_le_bytes());
    }
    assert!(read(&frame, |_| panic!("nothing is there")).is_err());
    assert!(matches!(extent(&frame, 8), Err(Malformed::FrameTooLong { bytes: 40, max: 8 })));
}

#[test]
fn a_trailing_value_in_a_shared_frame_is_malformed() {
    use crate::kv_capnp as wire;
    let mut message = capnp::message::Builder::new_default();
    let frame = message.init_root::<wire::frame::Builder<'_>>();
    let mut list = frame.init_requests(2);
    list.reborrow().get(0).init_set().set_value_behind(70_000);
    let mut buffer = Vec::new();
    crate::framing::append(&message, &mut buffer);
    assert!(matches!(read(&buffer, |_| ()), Err(Malformed::NotAlone)));
}

#[test]
fn the_error_for_an_oversized_field_names_it() {
    let (long, mut buffer) = (vec![b'k'; 70 << 10], Vec::new());
    write_request(&Request { id: 1, key: &long, op: Op::Topology }, &mut buffer);
    let error = read(&buffer, |_| ()).unwrap_err();
    assert_eq!(error.to_string(), "a key of 71680 bytes exceeds the limit of 65536");
    let mut buffer = Vec::new();
    let entry = Entry {
        version: 1,
        expires_at_ms: 0,
        meta: b"",
        value_bytes: u32::MAX,
        value: Some(Value::Behind(u32::MAX)),
    };
    write_reply(&Reply { id: 1, answer: Answer::Entry(entry) }, &mut buffer);
    assert!(matches!(extent(&buffer, 1 << 20), Err(Malformed::TooLong { what: "a value", .. })));
}

#[test]
fn leaders_out_of_order_are_malformed() {
    let mut known = topology(2);
    known.leaders.swap(0, 1);
    let mut buffer = Vec::new();
    write_reply(&Reply { id: 1, answer: Answer::Topology(known) }, &mut buffer);
    assert!(matches!(read(&buffer, |_| ()), Err(Malformed::Leaders { first: 0, .. })));
}
