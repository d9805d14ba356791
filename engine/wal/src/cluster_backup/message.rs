//! The requests in `PICCOLO.BACKUP slot request` and `PICCOLO.RESTORE slot request`, and their
//! replies. Any node forwards them to the shard that leads the slot. All may be repeated.

use std::time::Duration;

use piccolo_schema::time::UnixMillis;
use piccolo_store::slot_set::SlotSet;

use crate::bytes::FieldReader;

/// How long a shard holds commits for one attempt at a cut. Idle locks last longer.
pub const HOLD_LEASE: Duration = Duration::from_secs(2);

/// The upper half of the id of a backup that a node takes itself, for an RDB file.
pub const OWN_BACKUP_ID_PREFIX: u64 = 0xffff_ffff << 32;

/// The upper half of the id with which `piccolo import --follow` reads a cluster's changes.
pub const IMPORT_ID_PREFIX: u64 = 0xffff_fffe << 32;

/// The arguments with which `PICCOLO.RESTORE` returns the cluster's encoded locator.
pub const LOCATOR_QUERY: [&[u8]; 2] = [b"GET", b"LOCATOR"];

/// The arguments with which `PICCOLO.BACKUP` returns the cluster's id, as 16 little-endian bytes.
pub const CLUSTER_QUERY: [&[u8]; 2] = [b"GET", b"CLUSTER"];

/// The arguments for which both commands reply as `CONFIG GET` does for the settings of a backup.
/// A user that may run `CONFIG GET` could also read `requirepass`.
pub const SETTINGS_QUERY: [&[u8]; 2] = [b"GET", b"SETTINGS"];
/// The arguments with which `PICCOLO.BACKUP` says whether the setting `read-only` is in force.
///
/// The reply is 0 unless no leader executes writes and every command across slots has ended.
/// Otherwise it is a positive number, which changes if the setting was off in between.
pub const READ_ONLY_QUERY: [&[u8]; 2] = [b"GET", b"READ-ONLY"];
/// The arguments with which `PICCOLO.BACKUP` lists the names of the unreachable members for which
/// [`READ_ONLY_QUERY`] waits, because they may hold popped elements.
pub const POP_HOLDERS_QUERY: [&[u8]; 2] = [b"GET", b"POP-HOLDERS"];

/// The argument after which `PICCOLO.RESTORE` takes `name=value`, and stores that setting for the
/// cluster.
pub const STORE_SETTING: &[u8] = b"SETTING";

/// With this and the id of a complete restore, `PICCOLO.RESTORE` lets its markers expire soon, and
/// replies with 1 if a node is full.
pub const END_RESTORE: &[u8] = b"END";

/// The request has succeeded. To a check: the slot is restored.
pub const DONE: &[u8] = b"+DONE\r\n";
/// The slot has no keys but those of this restore, which must send it from its first part.
pub const MISSING: &[u8] = b"+MISSING\r\n";
/// The slot has keys that this restore did not write.
pub const OCCUPIED: &[u8] = b"+OCCUPIED\r\n";
/// The shard has dropped its stream, because changes came faster than they were read.
pub const OVERFLOWED: &[u8] = b"+OVERFLOWED\r\n";

/// What a request asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Adds the shard's slots to its stream, scans on, and returns the stream's next bytes.
    Read = 1,
    /// Holds the commits of transactions across slots, for the attempt `number`.
    Hold = 2,
    /// Returns the rest of the stream.
    Cut = 3,
    /// Ends the hold, and confirms the cut.
    Release = 4,
    /// Drops the stream whose id is `number`.
    Close = 5,
    /// Stores `number` in slot 0 as the time of the last backup, unless a later one is stored.
    /// A recorder adds its [report](piccolo_schema::recorder) as the payload.
    RecordTime = 6,
    /// Asks whether the slot is restored.
    Check = 7,
    /// Applies the part `number` of the slot's records, counted from 0.
    Part = 8,
    /// As `Part`, and completes the slot.
    LastPart = 9,
    /// Unlocks a slot that the restore will not complete.
    Abort = 10,
}

impl Operation {
    /// Whether only a restore uses it.
    pub fn restores(self) -> bool {
        matches!(self, Self::Check | Self::Part | Self::LastPart | Self::Abort)
    }
}

/// A request of a backup or a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<'a> {
    /// What to do.
    pub operation: Operation,
    /// The random id of the backup or restore.
    pub id: u64,
    /// The operation's argument.
    pub number: u64,
    /// The bytes of a part, which may start and end inside a record.
    pub payload: &'a [u8],
}

impl<'a> Request<'a> {
    /// The command's last argument.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.id, self.number].map(u64::to_le_bytes);
        [&[self.operation as u8], numbers.as_flattened(), self.payload].concat()
    }

    /// `None` if the request is malformed or unknown.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        use Operation::{
            Abort, Check, Close, Cut, Hold, LastPart, Part, Read, RecordTime, Release,
        };
        let (tag, rest) = bytes.split_first()?;
        let all = [Read, Hold, Cut, Release, Close, RecordTime, Check, Part, LastPart, Abort];
        let operation = all.into_iter().find(|it| *it as u8 == *tag)?;
        let mut fields = FieldReader(rest);
        Some(Self { operation, id: fields.u64()?, number: fields.u64()?, payload: fields.0 })
    }
}

/// A shard's reply to `Read`, `Hold`, `Cut` and `Release`.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The id of the shard's stream of pieces.
    pub stream: u64,
    /// The position of `bytes` in the stream, which shows whether a reply was lost.
    pub offset: u64,
    /// If not 0, the request must be repeated. It counts unscanned slots and unread bytes for
    /// `Read`, unfinished transactions for `Hold`, and uncommitted slots for `Release`.
    pub pending: u64,
    /// The number of keys in `slots`.
    pub key_count: u64,
    /// The memory that they take.
    pub slot_bytes: u64,
    /// The node's time.
    pub time: UnixMillis,
    /// For `Read`, the slots that the shard serves. Otherwise, those with a valid attempt.
    pub slots: SlotSet,
    /// The next bytes of the stream, which may start and end inside a piece.
    pub bytes: Vec<u8>,
}

impl Report {
    /// The reply's bulk string.
    pub fn encode(&self) -> Vec<u8> {
        let Self { stream, offset, pending, key_count, slot_bytes, time, .. } = *self;
        let bitmap = self.slots.to_bitmap();
        let numbers = [stream, offset, pending, key_count, slot_bytes, time.0, bitmap.len() as u64];
        [numbers.map(u64::to_le_bytes).as_flattened(), &bitmap, &self.bytes].concat()
    }

    /// `None` if the reply is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        Some(Self {
            stream: fields.u64()?,
            offset: fields.u64()?,
            pending: fields.u64()?,
            key_count: fields.u64()?,
            slot_bytes: fields.u64()?,
            time: UnixMillis(fields.u64()?),
            slots: {
                let length = fields.u64()? as usize;
                SlotSet::from_bitmap(fields.0.split_off(..length)?)
            },
            bytes: fields.0.to_vec(),
        })
    }
}
