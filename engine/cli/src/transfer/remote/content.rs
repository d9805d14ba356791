//! The commands that read a key of any type in bounded pages, and the parsing of their replies.

use piccolo_command::hyperloglog_registers;
use piccolo_rdb::bloom::Header;
use piccolo_resp::{number, value};
use piccolo_schema::collection::{
    CHUNK_BYTES_TARGET, CHUNK_ELEMENTS_TARGET, CollectionType, Kind, PageCursor,
};

use super::pages::{filter_chunk_request, parse_filter_chunk};
use super::socket::{Request, encode_command};
use crate::transfer::digest::hash;

/// A stream that exceeds one page may have long entries, so it is read in shorter pages.
const LARGE_STREAM_PAGE_ENTRIES: usize = 32;
/// Servers send a filter's layer in chunks of different sizes, which are all multiples of this.
const FILTER_ITEM_BYTES: usize = 1 << 10;

/// A part of a key's value, in a form that is the same on all servers.
#[derive(Hash, Debug)]
pub(crate) enum Item<'a> {
    /// A range of a string or a Bloom filter, or an element of a list, with its position.
    Positioned(usize, &'a [u8]),
    /// The hash of a HyperLogLog's registers, or of a Bloom filter's header.
    Digest(u64),
    /// A member of a set, with the bits of its score if the set is sorted.
    Member(&'a [u8], Option<u64>),
    Field {
        name: &'a [u8],
        value: &'a [u8],
        expiry: Option<i64>,
    },
    /// An entry of a stream, in RESP.
    Entry(&'a [u8]),
    /// A stream's last id, greatest deleted id and number of added entries, in RESP.
    Counters([Option<&'a [u8]>; 3]),
    Group {
        name: &'a [u8],
        last_id: &'a [u8],
        entries_read: Option<i64>,
    },
    Consumer {
        group: &'a [u8],
        name: &'a [u8],
    },
    Pending {
        group: &'a [u8],
        id: &'a [u8],
        consumer: &'a [u8],
        deliveries: i64,
    },
}

/// One command of those that read a key.
pub(crate) enum Read {
    Range {
        offset: usize,
    },
    Page(Page),
    FilterHeader,
    FilterBits {
        cursor: i64,
        bytes_left: usize,
    },
    /// The expiry times of these fields, which alternate with their values.
    FieldExpiry(Vec<Vec<u8>>),
    Entries {
        start: Vec<u8>,
        count: usize,
    },
    Counters,
    Groups,
    Consumers {
        group: Vec<u8>,
    },
    Pending {
        group: Vec<u8>,
        start: Vec<u8>,
    },
}

/// A page of a hash, list, set or sorted set.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    kind: Kind,
    cursor: PageCursor,
    position: usize,
    has_field_expiry: bool,
}

impl Read {
    /// The first reads of a key of about `bytes` bytes; none for a document or an unknown type.
    pub(crate) fn first(type_name: &[u8], bytes: usize, has_field_expiry: bool) -> Vec<Self> {
        match (Kind::plain_named(type_name), type_name) {
            (Some(kind), _) => {
                let cursor = PageCursor::new(kind, bytes);
                vec![Self::Page(Page { kind, cursor, position: 0, has_field_expiry })]
            }
            (_, b"string") => vec![Self::Range { offset: 0 }],
            (_, b"stream") => {
                let is_large = bytes > CHUNK_BYTES_TARGET;
                let count =
                    if is_large { LARGE_STREAM_PAGE_ENTRIES } else { CHUNK_ELEMENTS_TARGET };
                vec![Self::Entries { start: b"-".into(), count }, Self::Counters, Self::Groups]
            }
            _ if CollectionType::named(type_name) == Some(CollectionType::Bloom) => {
                vec![Self::FilterHeader]
            }
            _ => Vec::new(),
        }
    }

    /// An estimate, for a key that takes `key_bytes` of memory.
    pub(crate) fn reply_bytes(&self, key_bytes: usize) -> usize {
        match self {
            // Zeros take no memory in Piccolo.
            Self::FilterBits { bytes_left, .. } => *bytes_left,
            _ => key_bytes.min(CHUNK_BYTES_TARGET),
        }
    }

    pub(crate) fn request(&self, key: &[u8]) -> Request {
        let text = |number: usize| number.to_string().into_bytes();
        match self {
            Self::Range { offset } => {
                let last = text(offset + CHUNK_BYTES_TARGET - 1);
                encode_command(&[b"GETRANGE", key, &text(*offset), &last])
            }
            Self::Page(page) => page.cursor.next_page_command(key, encode_command),
            Self::FilterHeader => filter_chunk_request(key, 0),
            Self::FilterBits { cursor, .. } => filter_chunk_request(key, *cursor),
            Self::FieldExpiry(strings) => field_expiry_request(key, strings),
            Self::Entries { start, count } => {
                encode_command(&[b"XRANGE", key, start, b"+", b"COUNT", &text(*count)])
            }
            Self::Counters => encode_command(&[b"XINFO", b"STREAM", key]),
            Self::Groups => encode_command(&[b"XINFO", b"GROUPS", key]),
            Self::Consumers { group } => encode_command(&[b"XINFO", b"CONSUMERS", key, group]),
            Self::Pending { group, start } => {
                let count = text(CHUNK_ELEMENTS_TARGET);
                encode_command(&[b"XPENDING", key, group, start, b"+", &count])
            }
        }
    }

    /// The items in `reply`, and the reads that must follow. `None` for an unexpected reply.
    pub(crate) fn parse<'a>(&'a self, reply: &'a [u8]) -> Option<(Vec<Item<'a>>, Vec<Self>)> {
        match self {
            Self::Range { offset } => Some(parse_range(*offset, value::bulk(reply)?)),
            Self::Page(page) => parse_page(*page, reply),
            Self::FilterHeader => parse_filter_header(reply),
            Self::FilterBits { cursor, bytes_left } => {
                parse_filter_bits(*cursor, *bytes_left, reply)
            }
            Self::FieldExpiry(strings) => Some((parse_field_expiry(strings, reply)?, Vec::new())),
            Self::Entries { count, .. } => {
                let entries: Vec<_> = value::array_items(reply)?.collect();
                let next = start_after(&entries, *count)
                    .map(|start| Self::Entries { start, count: *count });
                Some((entries.into_iter().map(Item::Entry).collect(), Vec::from_iter(next)))
            }
            Self::Counters => {
                let names = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
                let counters = names.map(|name| property(reply, name));
                counters[0].map(|_| (vec![Item::Counters(counters)], Vec::new()))
            }
            Self::Groups => parse_groups(reply),
            Self::Consumers { group } => {
                let consumers = value::array_items(reply)?.map(|consumer| {
                    Some(Item::Consumer { group, name: value::bulk(property(consumer, "name")?)? })
                });
                Some((consumers.collect::<Option<_>>()?, Vec::new()))
            }
            Self::Pending { group, .. } => parse_pending(group, reply),
        }
    }
}

/// Asks for the expiry times of the fields in `strings`, which alternate with their values.
pub(crate) fn field_expiry_request(key: &[u8], strings: &[impl AsRef<[u8]>]) -> Request {
    let count = (strings.len() / 2).to_string();
    let mut words = vec![&b"HPEXPIRETIME"[..], key, b"FIELDS", count.as_bytes()];
    words.extend(strings.iter().step_by(2).map(AsRef::as_ref));
    encode_command(&words)
}

/// The value of `name` in a reply that alternates names and values.
pub(crate) fn property<'a>(reply: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut items = value::array_items(reply)?;
    std::iter::from_fn(|| items.next().zip(items.next()))
        .find_map(|(found, value)| (value::bulk(found)? == name.as_bytes()).then_some(value))
}

fn parse_range(offset: usize, bytes: &[u8]) -> (Vec<Item<'_>>, Vec<Read>) {
    // The bytes of a HyperLogLog also depend on the server's settings, and on a cached count.
    let items = if offset == 0
        && let Some(registers) = hyperloglog_registers(bytes)
    {
        vec![Item::Digest(hash(registers))]
    } else {
        vec![Item::Positioned(offset, bytes)]
    };
    let next = Read::Range { offset: offset + bytes.len() };
    (items, Vec::from_iter((bytes.len() == CHUNK_BYTES_TARGET).then_some(next)))
}

fn parse_filter_header(reply: &[u8]) -> Option<(Vec<Item<'_>>, Vec<Read>)> {
    let (cursor, chunk) = parse_filter_chunk(reply)?;
    let mut header = Header::decode(chunk)?;
    // These have no effect, and depend on the server's settings and on how it rounds logarithms.
    if header.has(Header::NON_SCALING) {
        header.expansion = 0;
    }
    for layer in &mut header.layers {
        layer.bits_per_item = 0.0;
    }
    let next = Read::FilterBits { cursor, bytes_left: header.bitmap_bytes() as usize };
    Some((vec![Item::Digest(hash(header.encode()))], vec![next]))
}

fn parse_filter_bits(
    start: i64,
    bytes_left: usize,
    reply: &[u8],
) -> Option<(Vec<Item<'_>>, Vec<Read>)> {
    let (cursor, chunk) = parse_filter_chunk(reply)?;
    let parts = chunk.chunks(FILTER_ITEM_BYTES).zip((start as usize..).step_by(FILTER_ITEM_BYTES));
    let bytes_left = bytes_left.saturating_sub(chunk.len());
    let next = (cursor != 0 && bytes_left > 0).then_some(Read::FilterBits { cursor, bytes_left });
    Some((parts.map(|(part, at)| Item::Positioned(at, part)).collect(), Vec::from_iter(next)))
}

fn parse_page(page: Page, reply: &[u8]) -> Option<(Vec<Item<'_>>, Vec<Read>)> {
    let Page { kind, cursor, position, has_field_expiry } = page;
    let (scan_cursor, strings) = super::pages::parse_collection_page(kind, reply)?;
    let next_page =
        |cursor| Read::Page(Page { cursor, position: position + strings.len(), ..page });
    let mut next = Vec::from_iter(cursor.advance(scan_cursor, &strings).map(next_page));
    if kind == Kind::Hash && has_field_expiry && !strings.is_empty() {
        next.push(Read::FieldExpiry(strings.into_iter().map(Vec::from).collect()));
        return Some((Vec::new(), next));
    }
    let items = strings.chunks(kind.width()).enumerate().map(|(at, element)| {
        Some(match (kind, element) {
            (Kind::List, &[element]) => Item::Positioned(position + at, element),
            (Kind::Set, &[member]) => Item::Member(member, None),
            (Kind::Hash, &[name, value]) => Item::Field { name, value, expiry: None },
            (Kind::SortedSet, &[member, score]) => {
                // Servers differ in the digits that they print, and in the sign of a zero.
                let score = str::from_utf8(score).ok()?.parse::<f64>().ok()? + 0.0;
                Item::Member(member, Some(score.to_bits()))
            }
            _ => return None,
        })
    });
    Some((items.collect::<Option<_>>()?, next))
}

fn parse_field_expiry<'a>(strings: &'a [Vec<u8>], reply: &[u8]) -> Option<Vec<Item<'a>>> {
    let mut items = Vec::new();
    for ([name, value], time) in strings.as_chunks().0.iter().zip(value::array_items(reply)?) {
        // -1 is a field without a TTL, and -2 one that is gone.
        if let time @ -1.. = value::integer(time)? {
            items.push(Item::Field { name, value, expiry: (time >= 0).then_some(time) });
        }
    }
    Some(items)
}

fn parse_groups(reply: &[u8]) -> Option<(Vec<Item<'_>>, Vec<Read>)> {
    let (mut items, mut next) = (Vec::new(), Vec::new());
    for group in value::array_items(reply)? {
        let text = |name| value::bulk(property(group, name)?);
        let count = |name| value::integer(property(group, name)?);
        let (name, last_id) = (text("name")?, text("last-delivered-id")?);
        items.push(Item::Group { name, last_id, entries_read: count("entries-read") });
        if count("consumers")? > 0 {
            next.push(Read::Consumers { group: name.into() });
        }
        if count("pending")? > 0 {
            next.push(Read::Pending { group: name.into(), start: b"-".into() });
        }
    }
    Some((items, next))
}

fn parse_pending<'a>(group: &'a [u8], reply: &'a [u8]) -> Option<(Vec<Item<'a>>, Vec<Read>)> {
    let entries: Vec<_> = value::array_items(reply)?.collect();
    let items = entries.iter().map(|entry| {
        let mut parts = value::array_items(entry)?;
        let (id, consumer) = (value::bulk(parts.next()?)?, value::bulk(parts.next()?)?);
        // The idle time, which is skipped, differs in each read.
        Some(Item::Pending { group, id, consumer, deliveries: value::integer(parts.nth(1)?)? })
    });
    let next = start_after(&entries, CHUNK_ELEMENTS_TARGET)
        .map(|start| Read::Pending { group: group.into(), start });
    Some((items.collect::<Option<_>>()?, Vec::from_iter(next)))
}

/// The start of the range after a page of entries; `None` if no entry can follow.
fn start_after(entries: &[&[u8]], requested: usize) -> Option<Vec<u8>> {
    let id = value::bulk(value::array_items(entries.get(requested - 1)?)?.next()?)?;
    let is_greatest =
        id.split(|byte| *byte == b'-').all(|half| number::parse_u64(half) == Some(u64::MAX));
    (!is_greatest).then(|| [b"(", id].concat())
}
