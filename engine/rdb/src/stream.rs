//! Streams: their entries in listpacks ("nodes"), and then their [`State`].
//!
//! An id has its milliseconds in the upper half, and its sequence number in the lower. Times are in
//! milliseconds since 1970.

pub(super) mod read;
mod split;
pub(super) mod write;

/// Stands for an unknown count or time.
pub const UNKNOWN: i64 = -1;

// Each type adds to the previous one.
const TYPE_ORIGINAL: u8 = 15;
const TYPE_WITH_COUNTERS: u8 = 19;
const TYPE_WITH_ACTIVE_TIMES: u8 = 21;
const TYPE_WITH_IDEMPOTENCE: u8 = 26;
const TYPE_WITH_RELEASED: u8 = 27;

const DELETED_FLAG: i64 = 1;
/// The entry has the field names that its node lists at its start.
const SAME_FIELDS_FLAG: i64 = 2;

/// Starts the trailer that [`State::append_active_times`] writes.
const ACTIVE_TIMES_TAG: [u8; 4] = *b"PICA";

/// A piece of a stream that is being read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// The next entries, in ascending order.
    Entries(Vec<Entry>),
    /// Entries that were skipped because they exceed the limits.
    TooLong,
    /// The last piece.
    State(State),
}

/// An entry of a stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Entry {
    /// The entry's id.
    pub id: u128,
    /// Its field names and values.
    pub fields: Vec<[Vec<u8>; 2]>,
}

/// Everything of a stream but its entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// The last generated id.
    pub last_id: u128,
    /// The greatest id that XDEL has deleted.
    pub max_deleted_id: u128,
    /// The number of entries ever added.
    pub entries_added: i64,
    /// The consumer groups.
    pub groups: Vec<Group>,
    /// The settings and counters of idempotent XADD.
    pub idempotence: Idempotence,
    /// The producers that have idempotent ids.
    pub producers: Vec<Producer>,
}

/// A client of idempotent XADD.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The producer's name.
    pub name: Vec<u8>,
    /// The messages that it may repeat, oldest first.
    pub messages: Vec<Message>,
}

/// A message that a producer has added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// Its idempotent id.
    pub name: Vec<u8>,
    /// The id of its entry.
    pub id: u128,
}

/// A consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    /// The group's name.
    pub name: Vec<u8>,
    /// The id up to which the group has read.
    pub last_delivered: u128,
    /// How many entries had been added up to that id, or [`UNKNOWN`].
    pub entries_read: i64,
    /// The group's consumers.
    pub consumers: Vec<Consumer>,
    /// The pending entries that XNACK has released, in the order of their release.
    pub released: Vec<Pending>,
}

/// A member of a consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Consumer {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// When it last tried to get entries.
    pub seen_at_ms: i64,
    /// When it last got entries, or [`UNKNOWN`].
    pub active_at_ms: i64,
    /// The pending entries that it owns.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Pending {
    /// The entry's id.
    pub id: u128,
    /// When it was last delivered; 0 if it is released.
    pub delivered_at_ms: i64,
    /// How often it was delivered.
    pub delivery_count: i64,
}

/// The settings and counters of idempotent XADD. The default is that of a new stream in Redis.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Idempotence {
    /// IDMP-DURATION.
    pub duration_seconds: i64,
    /// IDMP-MAXSIZE.
    pub ids_per_producer_max: i64,
    /// The number of messages that were added.
    pub added_count: i64,
    /// The number of messages that were duplicates.
    pub duplicate_count: i64,
}

impl Default for Idempotence {
    fn default() -> Self {
        Self {
            duration_seconds: 100,
            ids_per_producer_max: 100,
            added_count: 0,
            duplicate_count: 0,
        }
    }
}

fn id_from_halves([millis, sequence]: [u64; 2]) -> u128 {
    u128::from(millis) << u64::BITS | u128::from(sequence)
}

fn halves_of_id(id: u128) -> [u64; 2] {
    [(id >> u64::BITS) as u64, id as u64]
}
