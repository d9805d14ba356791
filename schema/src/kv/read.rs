//! Decoding of native protocol frames.

mod flat;

use capnp::message::Reader;
use capnp::serialize::BufferSegments;

use super::{
    Answer, Condition, Entry, Expiry, GetKind, Hello, Item, Node, Op, Range, Reason, Refusal,
    Reply, Request, Scan, Set, Topology, Value, Welcome,
};
use crate::database::Database;
use crate::framing::{self, FramingError};
use crate::ids::{ClusterId, Slot};
use crate::kv_capnp as wire;
use crate::limits::{
    FRAME_ITEMS_MAX, INLINE_BYTES_MAX, KEY_BYTES_MAX, META_BYTES_MAX, NODES_MAX, VALUE_BYTES_MAX,
};

/// A violation of the native protocol. It is always the sender's fault, and closes the connection.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    /// The frame header exceeds the limits.
    #[error(transparent)]
    Framing(#[from] FramingError),
    /// A frame longer than is allowed at this point of the connection.
    #[error("a frame of {bytes} bytes exceeds the current limit of {max}")]
    FrameTooLong {
        /// The announced length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// Not Cap'n Proto, or beyond the reader's limits.
    #[error("not a readable message: {0}")]
    Encoding(#[from] capnp::Error),
    /// A variant that this version does not know.
    #[error("a message of an unknown kind ({0})")]
    Kind(u16),
    /// A field longer than the protocol allows.
    #[error("{what} of {bytes} bytes exceeds the limit of {max}")]
    TooLong {
        /// The field.
        what: &'static str,
        /// The sent or announced length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// More entries in a list than the protocol allows.
    #[error("{count} {what} in a frame exceed the limit of {max}")]
    TooMany {
        /// The kind of entries.
        what: &'static str,
        /// The announced count.
        count: u32,
        /// The limit.
        max: usize,
    },
    /// A trailing value after a frame with several items, or a value that is both inline and
    /// trailing.
    #[error("a trailing value needs a frame with one item and no inline value")]
    NotAlone,
    /// Slots that do not exist or are out of order, or a node that is not listed.
    #[error("invalid leader range: slots {first} to {last} at node {node}")]
    Leaders {
        /// First slot.
        first: u16,
        /// Last slot.
        last: u16,
        /// The node's index.
        node: u16,
    },
    /// Text that is not UTF-8.
    #[error("text that is not UTF-8")]
    Text(#[from] std::str::Utf8Error),
}

impl From<capnp::NotInSchema> for Malformed {
    fn from(unknown: capnp::NotInSchema) -> Self {
        Self::Kind(unknown.0)
    }
}

/// The lengths of the first frame in a buffer and of its trailing value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// The length of the frame in bytes, with its header and without a trailing value.
    pub frame: usize,
    /// Bytes of the value that follows the frame. They may not have arrived yet.
    pub behind: usize,
}

/// The lengths of the frame at the start of `buffer` and of the value that follows it; `None` while
/// the frame is incomplete. A frame longer than `frame_bytes_max` is rejected without waiting for
/// it.
///
/// # Errors
///
/// The frame is too long, or malformed.
pub fn extent(buffer: &[u8], frame_bytes_max: usize) -> Result<Option<Extent>, Malformed> {
    let Some(bytes) = framing::frame_bytes(buffer)? else { return Ok(None) };
    if bytes > frame_bytes_max {
        return Err(Malformed::FrameTooLong { bytes, max: frame_bytes_max });
    }
    let Some(frame) = buffer.get(..bytes) else { return Ok(None) };
    Ok(Some(Extent { frame: bytes, behind: trailing_value_bytes(frame)? }))
}

/// Decodes one whole frame and passes each item to `take`, in order.
///
/// # Errors
///
/// The frame is malformed. Items before the error have been passed on: close the connection.
pub fn read(frame: &[u8], mut take: impl FnMut(Item<'_>)) -> Result<(), Malformed> {
    read_from(frame, 0, |item| {
        take(item);
        true
    })?;
    Ok(())
}

/// The ACL user that a hello frame names. Empty for the default user, and for any other frame.
///
/// # Errors
///
/// The frame is malformed.
pub fn read_hello_user(frame: &[u8]) -> Result<Vec<u8>, Malformed> {
    let message = open(frame)?;
    match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
        wire::frame::Hello(hello) => Ok(hello?.get_user()?.to_vec()),
        _ => Ok(Vec::new()),
    }
}

/// The cluster's name in a welcome; `None` if it has none, or for any other frame.
///
/// # Errors
///
/// As [`read()`].
pub fn read_welcome_cluster_name(frame: &[u8]) -> Result<Option<String>, Malformed> {
    let message = open(frame)?;
    let name = match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
        wire::frame::Welcome(welcome) => welcome?.get_cluster_name()?.to_str()?,
        _ => "",
    };
    Ok((!name.is_empty()).then(|| name.to_owned()))
}

/// As [`read()`], starting at the item with index `first`, until `take` declines an item by
/// returning false. Returns the index of that item, or `None` if all were taken.
///
/// # Errors
///
/// As [`read()`].
pub fn read_from(
    frame: &[u8],
    first: u32,
    mut take: impl FnMut(Item<'_>) -> bool,
) -> Result<Option<u32>, Malformed> {
    read_in(frame, first, |_, item| take(item))
}

/// As [`read_from`], and also passes the database of each request.
///
/// # Errors
///
/// As [`read()`].
pub fn read_in(
    frame: &[u8],
    first: u32,
    mut take: impl FnMut(Database, Item<'_>) -> bool,
) -> Result<Option<u32>, Malformed> {
    let message = open(frame)?;
    let single = match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
        wire::frame::Hello(hello) => Item::Hello(read_hello(hello?)?),
        wire::frame::Welcome(welcome) => Item::Welcome(read_welcome(welcome?)?),
        wire::frame::Refuse(refusal) => Item::Refuse(read_refusal(refusal?)?),
        wire::frame::Poll(_) | wire::frame::News(_) => {
            return Err(capnp::Error::failed(
                "a watch message on a connection that is not a watcher".to_owned(),
            )
            .into());
        }
        wire::frame::Gets(gets) => {
            return flat::read_gets(gets?, first, |of, request| take(of, Item::Request(request)));
        }
        wire::frame::Entries(entries) => return flat::read_entries(entries?, first, take),
        wire::frame::Requests(list) => {
            let list = list?;
            count("requests", list.len(), FRAME_ITEMS_MAX)?;
            for i in first..list.len() {
                let request = list.get(i);
                let database = read_database(request.get_database())?;
                if !take(database, Item::Request(read_request(request, list.len() == 1)?)) {
                    return Ok(Some(i));
                }
            }
            return Ok(None);
        }
        wire::frame::Replies(list) => {
            let list = list?;
            count("replies", list.len(), FRAME_ITEMS_MAX)?;
            for i in first..list.len() {
                if !take(Database::FIRST, Item::Reply(read_reply(list.get(i), list.len() == 1)?)) {
                    return Ok(Some(i));
                }
            }
            return Ok(None);
        }
    };
    Ok((first == 0 && !take(Database::FIRST, single)).then_some(0))
}

/// Passes the keys of a frame's requests to `take` while it returns true, starting at index
/// `first`. Meant for prefetching. Stops silently at anything malformed.
pub fn read_keys(frame: &[u8], first: u32, mut take: impl FnMut(&[u8]) -> bool) {
    let Ok(message) = open(frame) else { return };
    let Ok(root) = message.get_root::<wire::frame::Reader<'_>>() else { return };
    let list = match root.which() {
        Ok(wire::frame::Requests(Ok(list))) => list,
        Ok(wire::frame::Gets(Ok(gets))) => {
            return drop(flat::read_gets(gets, first, |_, request| take(request.key)));
        }
        _ => return,
    };
    for i in first..list.len() {
        let Ok(key) = list.get(i).get_key() else { return };
        if !take(key) {
            return;
        }
    }
}

/// Opens a frame with a traversal limit of about twice its length.
fn open(frame: &[u8]) -> capnp::Result<Reader<BufferSegments<&[u8]>>> {
    // Twice what a well-formed frame needs, which is read once. Data that many pointers share
    // counts each time it is read.
    framing::open_with_traversal_limit(frame, frame.len() / 4 + 64)
}

/// The length of the value that follows a frame.
fn trailing_value_bytes(frame: &[u8]) -> Result<usize, Malformed> {
    let message = open(frame)?;
    let bytes = match message.get_root::<wire::frame::Reader<'_>>()?.which()? {
        wire::frame::Requests(list) => match list?.try_get(0).map(wire::request::Reader::which) {
            Some(Ok(wire::request::Set(set))) => set?.get_value_behind(),
            _ => 0,
        },
        wire::frame::Replies(list) => match list?.try_get(0).map(wire::reply::Reader::which) {
            Some(Ok(wire::reply::Entry(entry))) => entry?.get_value_behind(),
            _ => 0,
        },
        _ => 0,
    };
    check_length("a value", bytes as usize, VALUE_BYTES_MAX)?;
    Ok(bytes as usize)
}

fn read_hello(hello: wire::hello::Reader<'_>) -> Result<Hello<'_>, Malformed> {
    Ok(Hello {
        protocol: (hello.get_protocol_min(), hello.get_protocol_max()),
        features: hello.get_features(),
        password: hello.get_password()?,
        name: hello.get_name()?.to_str()?,
    })
}

fn read_welcome(welcome: wire::welcome::Reader<'_>) -> Result<Welcome<'_>, Malformed> {
    let id = welcome.get_cluster()?;
    Ok(Welcome {
        protocol: welcome.get_protocol(),
        features: welcome.get_features(),
        cluster: ClusterId(u128::from(id.get_high()) << 64 | u128::from(id.get_low())),
        node: welcome.get_node()?.to_str()?,
        value_bytes_max: welcome.get_value_bytes_max(),
    })
}

/// Decodes a refusal. A reason that this version does not know reads as `Malformed`.
fn read_refusal(refusal: wire::refusal::Reader<'_>) -> Result<Refusal<'_>, Malformed> {
    let reason = match refusal.get_reason() {
        // For a reason that this version does not know, the detail has to explain it.
        Ok(wire::Reason::Malformed) | Err(_) => Reason::Malformed,
        Ok(wire::Reason::WrongType) => Reason::WrongType,
        Ok(wire::Reason::TooLarge) => Reason::TooLarge,
        Ok(wire::Reason::OutOfMemory) => Reason::OutOfMemory,
        Ok(wire::Reason::NotServed) => Reason::NotServed,
        Ok(wire::Reason::Busy) => Reason::Busy,
        Ok(wire::Reason::Unauthorised) => Reason::Unauthorised,
        Ok(wire::Reason::Leaving) => Reason::Leaving,
    };
    Ok(Refusal { reason, detail: refusal.get_detail()?.to_str()? })
}

#[inline]
fn read_database(number: u8) -> capnp::Result<Database> {
    let unknown = || capnp::Error::failed("the databases are 0 to 31".to_owned());
    Database::new(number).ok_or_else(unknown)
}

/// Decodes one request, and checks its size limits. `alone` says that the request is the only one
/// in its frame, which a trailing value requires.
fn read_request(request: wire::request::Reader<'_>, alone: bool) -> Result<Request<'_>, Malformed> {
    use wire::request as w;
    let key = request.get_key()?;
    check_length("a key", key.len(), KEY_BYTES_MAX)?;
    let op = match request.which()? {
        w::Get(get) => Op::Get(match get?.which()? {
            wire::get::Whole(()) => GetKind::Whole,
            wire::get::Head(()) => GetKind::Head,
            wire::get::UpTo(bytes) => GetKind::UpTo(bytes),
        }),
        w::Set(set) => Op::Set(read_set(set?, alone)?),
        w::Delete(condition) => Op::Delete(read_condition(condition?)?),
        w::Increment(by) => Op::Increment(by),
        w::Append(bytes) => {
            let bytes = bytes?;
            check_length("a value", bytes.len(), VALUE_BYTES_MAX)?;
            Op::Append(bytes)
        }
        w::Expire(expire) => {
            let expire = expire?;
            Op::Expire {
                expiry: read_expiry(expire.get_expiry()?)?,
                condition: read_condition(expire.get_condition()?)?,
            }
        }
        w::Scan(scan) => Op::Scan(read_scan(scan?)?),
        w::Topology(()) => Op::Topology,
    };
    Ok(Request { id: request.get_id(), key, op })
}

fn read_set(set: wire::set::Reader<'_>, alone: bool) -> Result<Set<'_>, Malformed> {
    Ok(Set {
        value: read_value(set.get_value()?, set.get_value_behind(), alone)?,
        condition: read_condition(set.get_condition()?)?,
        expiry: read_expiry(set.get_expiry()?)?,
        meta: read_meta(set.get_meta()?)?,
    })
}

fn read_scan(scan: wire::scan::Reader<'_>) -> Result<Scan<'_>, Malformed> {
    let (prefix, pattern) = (scan.get_prefix()?, scan.get_match()?);
    check_length("a prefix", prefix.len(), KEY_BYTES_MAX)?;
    check_length("a pattern", pattern.len(), KEY_BYTES_MAX)?;
    Ok(Scan { cursor: scan.get_cursor(), count: scan.get_count(), prefix, pattern })
}

/// The inline value, or the length of a trailing one if `trailing_bytes` is not zero. Checks the
/// size limits. A trailing value must be `alone` in its frame, without inline bytes.
fn read_value(inline: &[u8], trailing_bytes: u32, alone: bool) -> Result<Value<'_>, Malformed> {
    if trailing_bytes == 0 {
        check_length("a value in a frame", inline.len(), INLINE_BYTES_MAX)?;
        return Ok(Value::Here(inline));
    }
    check_length("a value", trailing_bytes as usize, VALUE_BYTES_MAX)?;
    if alone && inline.is_empty() {
        Ok(Value::Behind(trailing_bytes))
    } else {
        Err(Malformed::NotAlone)
    }
}

/// Returns a value's metadata unchanged, or fails if it is too long.
fn read_meta(meta: &[u8]) -> Result<&[u8], Malformed> {
    check_length("metadata", meta.len(), META_BYTES_MAX)?;
    Ok(meta)
}

fn read_condition(condition: wire::condition::Reader<'_>) -> Result<Condition, Malformed> {
    Ok(match condition.which()? {
        wire::condition::Always(()) => Condition::Always,
        wire::condition::Absent(()) => Condition::Absent,
        wire::condition::Present(()) => Condition::Present,
        wire::condition::Version(version) => Condition::Version(version),
    })
}

fn read_expiry(expiry: wire::expiry::Reader<'_>) -> Result<Expiry, Malformed> {
    Ok(match expiry.which()? {
        wire::expiry::Never(()) => Expiry::Never,
        wire::expiry::Keep(()) => Expiry::Keep,
        wire::expiry::InMs(ms) => Expiry::InMs(ms),
        wire::expiry::AtMs(ms) => Expiry::AtMs(ms),
    })
}

/// Decodes one reply. A reply of a kind that this version does not know reads as `Unknown`. `alone`
/// says that it is the only one in its frame, which a trailing value requires.
fn read_reply(reply: wire::reply::Reader<'_>, alone: bool) -> Result<Reply<'_>, Malformed> {
    use wire::reply as w;
    let Ok(variant) = reply.which() else {
        let answer =
            Answer::Unknown("the node sent a reply of a kind that this version does not know");
        return Ok(Reply { id: reply.get_id(), answer });
    };
    let answer = match variant {
        w::Entry(entry) => Answer::Entry(read_entry(entry?, alone)?),
        w::Absent(()) => Answer::Absent,
        w::Written(written) => {
            let written = written?;
            Answer::Written { version: written.get_version(), created: written.get_created() }
        }
        w::Number(number) => {
            let number = number?;
            Answer::Number { value: number.get_value(), version: number.get_version() }
        }
        w::Unmet(version) => Answer::Unmet(version),
        w::Page(page) => {
            let page = page?;
            let keys = page.get_keys()?.iter().collect::<capnp::Result<_>>()?;
            Answer::Page { cursor: page.get_cursor(), keys }
        }
        w::Topology(topology) => Answer::Topology(read_topology(topology?)?),
        w::Refused(refusal) => Answer::Refused(read_refusal(refusal?)?),
        w::Unknown(why) => Answer::Unknown(why?.to_str()?),
    };
    Ok(Reply { id: reply.get_id(), answer })
}

fn read_entry(entry: wire::entry::Reader<'_>, alone: bool) -> Result<Entry<'_>, Malformed> {
    let value = if entry.get_head_only() {
        None
    } else {
        Some(read_value(entry.get_value()?, entry.get_value_behind(), alone)?)
    };
    Ok(Entry {
        version: entry.get_version(),
        expires_at_ms: entry.get_expires_at_ms(),
        meta: read_meta(entry.get_meta()?)?,
        value_bytes: entry.get_value_bytes(),
        value,
    })
}

/// Decodes the nodes and the slot leaders. Fails on too many nodes or ranges, and on a range that
/// is out of order, overlaps, or names a slot or node that does not exist.
fn read_topology(topology: wire::topology::Reader<'_>) -> Result<Topology, Malformed> {
    let (nodes, leaders) = (topology.get_nodes()?, topology.get_leaders()?);
    count("nodes", nodes.len(), NODES_MAX)?;
    count("ranges", leaders.len(), usize::from(Slot::COUNT))?;
    let mut decoded = Topology::default();
    for node in nodes {
        decoded.nodes.push(Node {
            name: node.get_name()?.to_str()?.to_owned(),
            client: node.get_client()?.to_str()?.to_owned(),
            state: node.get_state()?.to_str()?.to_owned(),
            zone: node.get_zone()?.to_str()?.to_owned(),
            weight: node.get_weight(),
            shards: node.get_shards(),
        });
    }
    let mut next = 0;
    for range in leaders {
        let (first, last, node) = (range.get_first(), range.get_last(), range.get_node());
        let listed = usize::from(node) < decoded.nodes.len();
        if first < next || last < first || last >= Slot::COUNT || !listed {
            return Err(Malformed::Leaders { first, last, node });
        }
        next = last + 1;
        decoded.leaders.push(Range { first, last, node });
    }
    Ok(decoded)
}

fn check_length(what: &'static str, bytes: usize, max: usize) -> Result<(), Malformed> {
    if bytes > max { Err(Malformed::TooLong { what, bytes, max }) } else { Ok(()) }
}

/// Fails with `TooMany` if `count` exceeds `max`.
fn count(what: &'static str, count: u32, max: usize) -> Result<(), Malformed> {
    if count as usize > max { Err(Malformed::TooMany { what, count, max }) } else { Ok(()) }
}
