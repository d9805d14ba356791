//! The libraries as strings in the system database of one slot, where they are replicated, stored
//! and migrated like any other data.

use piccolo_resp::{Args, Reply, number, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records;
use rapidhash::v3::rapidhash_v3;

use super::message::Update;

/// Describes the last change: its version, the previous version, and the names that it changed.
const HEAD_KEY: &[u8] = b"libraries";
const LIBRARY_PREFIX: &[u8] = b"library:";
const TOMBSTONE_PREFIX: &[u8] = b"deleted-library:";
/// How long a cluster client may take to send FUNCTION DELETE to every node.
const TOMBSTONE_MILLIS: u64 = 10_000;
/// The version before the first change.
const INITIAL_VERSION: u64 = 1;
/// The version of libraries that a cache has lost. No lease has it, so no change is stored.
const LOST_VERSION: u64 = 0;

/// The slot that holds the libraries. It belongs to the first shard of a node.
pub fn slot() -> Slot {
    Slot::of_hash(0)
}

/// The key that exists for a while after a library was deleted.
pub(super) fn tombstone_key(name: &[u8]) -> Vec<u8> {
    [TOMBSTONE_PREFIX, name].concat()
}

struct Head<'a> {
    version: u64,
    previous_version: u64,
    /// Separated by spaces.
    changed_names: &'a [u8],
}

fn head<'a>(keyspace: &'a Keyspace<'_>) -> Option<Head<'a>> {
    let (version, rest) = keyspace.peek_string(keyspace.key(HEAD_KEY))?.split_first_chunk()?;
    let (previous, changed_names) = rest.split_first_chunk()?;
    let [version, previous_version] = [*version, *previous].map(u64::from_le_bytes);
    Some(Head { version, previous_version, changed_names })
}

/// Whether the records of a change store or delete a library.
pub fn changes_libraries(mut records: &[u8]) -> bool {
    std::iter::from_fn(|| records::take_next(&mut records).ok()?)
        .any(|(database, record)| database == Database::SYSTEM && record.key() == Some(HEAD_KEY))
}

/// The version of the stored libraries.
pub fn version(keyspace: &Keyspace<'_>) -> u64 {
    head(keyspace).map_or(INITIAL_VERSION, |head| head.version)
}

/// The slot's version at the last change of the libraries.
pub fn changed_at(keyspace: &mut Keyspace<'_>) -> Version {
    keyspace.set_reading(false);
    keyspace.get_no_touch(keyspace.key(HEAD_KEY)).map_or(Version::ZERO, |entry| entry.version)
}

/// The update for a catalog of `base_version`: nothing, the last change, or all libraries.
pub fn update_from(keyspace: &Keyspace<'_>, base_version: u64) -> Update {
    let mut update = Update { base_version, version: version(keyspace), records: Vec::new() };
    if let Some(head) = head(keyspace).filter(|head| head.previous_version == base_version) {
        for name in head.changed_names.split(|byte| *byte == b' ') {
            let record = keyspace.peek_string(keyspace.key(&[LIBRARY_PREFIX, name].concat()));
            update.records.push((name.to_vec(), record.unwrap_or_default().to_vec()));
        }
    } else if update.version != base_version {
        update.base_version = 0;
        keyspace.walk(0, usize::MAX, |entry| {
            let name = entry.key.strip_prefix(LIBRARY_PREFIX);
            update.records.extend(name.map(|name| (name.to_vec(), entry.value.to_vec())));
            true
        });
    }
    update
}

/// Marks the libraries of an empty slot as lost, until [`restore`].
pub fn mark_lost(keyspace: &mut Keyspace<'_>) {
    put_head(keyspace, [LOST_VERSION; 2], b"");
}

/// Whether the libraries wait for [`restore`].
pub fn are_lost(keyspace: &Keyspace<'_>) -> bool {
    version(keyspace) == LOST_VERSION
}

/// The record of each library.
pub fn all_records(keyspace: &Keyspace<'_>) -> Vec<Vec<u8>> {
    update_from(keyspace, 0).records.into_iter().map(|(_, record)| record).collect()
}

/// Stores lost libraries under their former version, so that the leases on them stay valid.
pub fn restore(keyspace: &mut Keyspace<'_>, version: u64, records: &[Vec<u8>]) {
    for record in records {
        if let Some(name) = value::array_items(record).and_then(|mut it| value::bulk(it.next()?)) {
            keyspace.put(keyspace.key(&[LIBRARY_PREFIX, name].concat()), record, None);
        }
    }
    put_head(keyspace, [version.max(INITIAL_VERSION); 2], b"");
}

fn put_head(keyspace: &mut Keyspace<'_>, version_and_previous: [u64; 2], changed_names: &[u8]) {
    let head = [version_and_previous.map(u64::to_le_bytes).as_flattened(), changed_names].concat();
    keyspace.put(keyspace.key(HEAD_KEY), &head, None);
}

/// `LIBRARY.STORE version name record [name record ...]`, and `LIBRARY.DELETE`, whose records are
/// all empty. Replies 1, or 0 without any change if the libraries have another version.
pub(crate) fn compare_and_swap(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let (previous, now) = (version(keyspace), keyspace.now());
    if number::parse_u64(args.get(1)) != Some(previous) {
        return reply.integer(0);
    }
    // A counter could repeat after the slot has lost writes.
    let mix =
        |one: u64, other: u64| rapidhash_v3([one, other].map(u64::to_le_bytes).as_flattened());
    let hash = args.iter().map(rapidhash_v3).fold(now.0, mix);
    let mut names = Vec::new();
    for (name, record) in (3..args.len()).step_by(2).map(|at| (args.get(at - 1), args.get(at))) {
        let key = [LIBRARY_PREFIX, name].concat();
        if record.is_empty() {
            keyspace.remove(keyspace.key(&key));
            let expires = Some(UnixMillis(now.0 + TOMBSTONE_MILLIS));
            keyspace.put(keyspace.key(&tombstone_key(name)), b"", expires);
        } else {
            keyspace.put(keyspace.key(&key), record, None);
        }
        names.push(name);
    }
    put_head(keyspace, [hash.max(INITIAL_VERSION + 1), previous], &names.join(&b' '));
    reply.integer(1);
}
