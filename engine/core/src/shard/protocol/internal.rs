//! Internal requests for the leader of a slot. The forwarder routes them like a client's commands.

use piccolo_command::find_internal;
use piccolo_command::pubsub::TopicKind;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::codec::{Repeat, requests};
use super::fields::{List, Sources, SweepAccess, TakeMode, Word};
use super::slot_request::SlotRequest;

/// The names under which the requests of native clients are counted and shown to MONITOR.
pub(crate) const NATIVE_GET: &str = "n.get";
pub(crate) const NATIVE_SET: &str = "n.set";
pub(crate) const NATIVE_SCAN: &str = "n.scan";

requests! {
    /// A request for the leader of a slot.
    enum Internal<'a> {
        /// Answers with the version of a key, for WATCH.
        Version "VERSION" { key: Word<'a> }
            => "client's shard", Internal, Read;
        /// In a transaction: fails it unless the key still has this version.
        Expect "EXPECT" { key: Word<'a>, version: u64 }
            => "client's shard", Internal, Read;
        /// In a transaction: selects the database of the following commands.
        Select "IN" { database: Database }
            => "client's shard", Internal, Read;

        /// Counts the slot's keys.
        Count "SLOT.COUNT"
            => "client's shard", Internal, Read;
        /// Lists a page of the slot's keys, with the options of SCAN.
        Scan "SLOT.SCAN" { from_hash: u64, count: usize, options: List<Word<'a>> }
            => "client's shard", Internal, Read;
        /// Lists the slot's keys that match.
        Keys "SLOT.KEYS" { pattern: Word<'a> }
            => "client's shard", Internal, Read;
        /// Picks one of the slot's keys.
        RandomKey "SLOT.RANDOM" { seed: u64 }
            => "client's shard", Internal, Read;
        /// Deletes the slot's keys in one database.
        FlushDatabase "SLOT.CLEAR"
            => "client's shard", Internal, Never;
        /// Deletes the slot's keys in all databases.
        FlushAll "SLOT.CLEARALL"
            => "client's shard", Internal, Never;
        /// Counts the keys in those slots of the bitmap that the shard leads.
        CountKeys "SHARD.KEYSPACE" { slots: Word<'a> }
            => "client's shard", ShardQuery, Read;
        /// Lists the slots that the shard leads, and those of them that a command can skip.
        FindEmptySlots "SHARD.EMPTY" { access: SweepAccess }
            => "client's shard", ShardQuery, Read;

        /// Fetches the sources of a set operation, or their size if it exceeds the limits.
        GetSources "GATHER.GET" { elements_max: usize, bytes_max: usize, keys: List<Word<'a>> }
            => "client's shard", Internal, Read;
        /// Runs a command with sources from other slots.
        ReadWithSources "GATHER.READ" { sources: Sources<'a>, command: List<Word<'a>> }
            => "client's shard", Internal, Read;
        /// Runs a command with sources from other slots, and stores its result.
        StoreWithSources "GATHER.STORE" { sources: Sources<'a>, command: List<Word<'a>> }
            => "client's shard", Internal, Never;
        /// Stores a result that another slot has computed.
        PutResult "GATHER.PUT" { key: Word<'a>, parcel: Word<'a> }
            => "client's shard", Internal, Never;

        /// Fetches whole values.
        GetValues "VALUE.GET" { keys: List<Word<'a>> }
            => "coordinator", Internal, Read;
        /// Stores a whole value, or deletes the key if the dump is empty.
        PutValue "VALUE.PUT" { key: Word<'a>, dump: Word<'a>, event: Word<'a> }
            => "coordinator", Internal, Never;
        /// As `VALUE.PUT`, even if memory is full.
        MoveValue "VALUE.MOVE" { key: Word<'a>, dump: Word<'a>, event: Word<'a> }
            => "coordinator", Internal, Never;
        /// Reports keyspace events: a key and the event's name for each.
        Notify "VALUE.NOTIFY" { events: List<(Word<'a>, Word<'a>)> }
            => "coordinator", Internal, Never;

        /// Attempts a blocking command that writes. `wait` names the WAIT that woke it, or is 0.
        Take "BLOCKED.TAKE" {
            receipt: Word<'a>, number: u64, mode: TakeMode, wait: u64, command: List<Word<'a>>
        } => "client's shard", Take, Idempotent;
        /// Attempts a blocking XREAD. Mode 3 only checks if a command's keys exist.
        Read "BLOCKED.READ" {
            receipt: Word<'a>, number: u64, mode: TakeMode, wait: u64, command: List<Word<'a>>
        } => "client's shard", Take, Read;
        /// Puts back the elements in the reply of a pop whose client has gone.
        Return "BLOCKED.RETURN" { receipt: Word<'a>, place: Word<'a>, expiry: u64, reply: Word<'a> }
            => "client's shard", Internal, Idempotent;
        /// Acknowledges a receipt, which frees its answer.
        Forget "BLOCKED.FORGET" { receipt: Word<'a>, number: u64 }
            => "client's shard", Internal, Idempotent;

        /// Lists a shard in the directory as a subscriber of these names.
        Subscribe "DIRECTORY.ADD" {
            shard: ShardAddress, serial: u64, kind: TopicKind, names: List<Word<'a>>
        } => "client's shard", Internal, Idempotent;
        /// Removes a shard from the directory's entries of these names.
        Unsubscribe "DIRECTORY.REMOVE" {
            shard: ShardAddress, serial: u64, kind: TopicKind, names: List<Word<'a>>
        } => "client's shard", Internal, Idempotent;
        /// Lists the shards with subscribers of each channel.
        FindSubscribers "DIRECTORY.FIND" { channels: List<(TopicKind, Word<'a>)> }
            => "publisher", Internal, Read;

        /// Fetches a key's dump and version for MIGRATE.
        ReadToMigrate "MIGRATE.READ" { key: Word<'a>, bytes_max: i64, format: Option<Word<'a>> }
            => "client's shard", Internal, Read;
        /// Deletes a migrated key, unless its version has changed.
        DeleteMigrated "MIGRATE.DELETE" { key: Word<'a>, version: i64 }
            => "client's shard", Internal, Never;
    }
}

impl Internal<'_> {
    /// The request for the leader of `slot`.
    pub(crate) fn to(&self, slot: Slot, database: Database) -> SlotRequest<'static> {
        request(slot, database, self.repeat() != Repeat::Read, self.encode())
    }
}

/// The request for an internal command that the command crate has encoded: an operation of a native
/// client, or a change of the function libraries.
pub(crate) fn request(
    slot: Slot,
    database: Database,
    is_write: bool,
    body: Vec<u8>,
) -> SlotRequest<'static> {
    let (kind, body) = (RequestKind::Sweep, body.into());
    SlotRequest { task_part_id: 0, slot, database, kind, is_write, body }
}

/// The command of a client that the internal command with this name serves, if it serves only one.
pub(crate) fn public_name(name: &[u8]) -> Option<&'static str> {
    match find_internal(name) {
        Some(command) => command.native_op().or(command.whole_keyspace_command()),
        None => (name == b"SHARD.KEYSPACE").then_some("info"),
    }
}
