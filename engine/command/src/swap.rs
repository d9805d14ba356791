//! SWAPDB of two databases that share a slot.
//!
//! It moves every key, in one change. A record that swaps two tables would take constant time, but
//! followers, the WAL, backups, watchers and blocked clients all understand moved keys already.

use piccolo_resp::{Args, Reply, number};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::LONG_VALUE_BYTES_MIN;
use piccolo_schema::locator::Locator;
use piccolo_store::keyspace::{Key, Keyspace};

use crate::spec::Flags;
use crate::streams::SkippedReads;
use crate::{Command, databases};

/// About the most that one change can hold. It also bounds the time for which the shard is busy.
const COPIED_BYTES_MAX: usize = 64 << 20;
/// What the records of a moved key take, apart from its name and value.
const KEY_OVERHEAD_BYTES: usize = 64;

const TOO_LARGE_ERROR: &str = "ERR SWAPDB would copy more than 64 MiB of keys and values. Nothing \
    was changed; let the clients SELECT the other database instead.";
const CROSS_SLOT_ERROR: &str = "ERR SWAPDB is not allowed for databases in different slots: both \
    must be in --single-slot-databases, which can list 0 to 15";

impl Command {
    /// The slot in which SWAPDB runs; `None` for other commands. If it changes nothing, any slot of
    /// the `selected` database can reply.
    #[inline]
    pub fn swap_slot(
        &self,
        locator: &Locator,
        selected: Database,
        args: &Args<'_>,
    ) -> Option<Slot> {
        self.flags.contains(Flags::SWAPS_DATABASES).then(|| {
            let swapped = parse(locator, args).ok().flatten();
            locator.slot(swapped.map_or(selected, |[first, _]| first), b"")
        })
    }
}

pub(super) fn swapdb(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let selected = keyspace.database();
    let pair = parse(keyspace.locator(), args);
    match pair.and_then(|pair| pair.map_or(Ok(()), |pair| swap(keyspace, pair))) {
        Ok(()) => reply.ok(),
        Err(text) => reply.error(text),
    }
    keyspace.select(selected);
}

/// The two databases; `None` if they are the same.
fn parse(locator: &Locator, args: &Args<'_>) -> Result<Option<[Database; 2]>, &'static str> {
    for (index, error) in [(1, "ERR invalid first DB index"), (2, "ERR invalid second DB index")] {
        number::parse_i64(args.get(index)).and_then(|it| i32::try_from(it).ok()).ok_or(error)?;
    }
    let database = |index| databases::parse_configured(locator, args.get(index));
    let pair = [database(1)?, database(2)?];
    match pair.map(|it| locator.database_slot(it)) {
        _ if pair[0] == pair[1] => Ok(None),
        [Some(first), Some(second)] if first == second => Ok(Some(pair)),
        _ => Err(CROSS_SLOT_ERROR),
    }
}

fn swap(keyspace: &mut Keyspace<'_>, pair: [Database; 2]) -> Result<(), &'static str> {
    let (names, mut bytes) = list_names(keyspace, pair)?;
    let mut moves = Vec::with_capacity(names.len());
    for (hash, name) in &names {
        let key = Key { bytes: name, hash: *hash };
        let mut sides = pair.map(|database| (ValueSize::of(keyspace, database, key), database));
        sides.sort_unstable();
        let [(smaller, to), (Some(larger), from)] = sides else { continue };
        bytes += smaller.map_or(0, |it| it.bytes) + if larger.is_large { 0 } else { larger.bytes };
        moves.push((key, from, to));
    }
    if bytes > COPIED_BYTES_MAX {
        return Err(TOO_LARGE_ERROR);
    }
    for (key, from, to) in moves {
        exchange(keyspace, key, from, to);
    }
    Ok(())
}

type HashAndName = (u64, Vec<u8>);

/// Each name that is in either database, once, and the bytes of their records without the values.
fn list_names(
    keyspace: &mut Keyspace<'_>,
    pair: [Database; 2],
) -> Result<(Vec<HashAndName>, usize), &'static str> {
    let (mut names, mut bytes) = (Vec::new(), 0);
    for database in pair {
        keyspace.select(database);
        keyspace.walk(0, usize::MAX, |entry| {
            names.push((keyspace.key(entry.key).hash, entry.key.to_vec()));
            bytes += KEY_OVERHEAD_BYTES + 2 * entry.key.len();
            bytes <= COPIED_BYTES_MAX
        });
        if bytes > COPIED_BYTES_MAX {
            return Err(TOO_LARGE_ERROR);
        }
    }
    // Not by hash: keys that arrive in that order would crowd one end of a growing table.
    names.sort_unstable_by(|a, b| (a.0.swap_bytes(), &a.1).cmp(&(b.0.swap_bytes(), &b.1)));
    names.dedup();
    Ok((names, bytes))
}

/// Ordered by how much a rename saves over a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ValueSize {
    /// [`Keyspace::rename`] does not copy the value.
    is_large: bool,
    bytes: usize,
}

impl ValueSize {
    fn of(keyspace: &mut Keyspace<'_>, database: Database, key: Key<'_>) -> Option<Self> {
        keyspace.select(database);
        let bytes = keyspace.inspect(key)?.value.len();
        Some(match keyspace.peek(key) {
            Ok(Some(it)) if it.is_large() => {
                Self { is_large: true, bytes: it.uncompressed_bytes() }
            }
            _ => Self { is_large: bytes >= LONG_VALUE_BYTES_MIN, bytes },
        })
    }
}

/// Moves `key` to the database `to`, and copies the value that it replaces there to `from`.
fn exchange(keyspace: &mut Keyspace<'_>, key: Key<'_>, from: Database, to: Database) {
    for database in [from, to] {
        keyspace.select(database);
        SkippedReads::of(keyspace, key).store_at(keyspace, key);
    }
    let replaced =
        keyspace.inspect(key).map(|it| (it.value.to_vec(), it.meta.to_vec(), it.expires));
    let collection = keyspace.take_collection(key, true);
    keyspace.select(from);
    keyspace.rename(key, to, key);
    let Some((value, meta, expires)) = replaced else { return };
    match collection {
        Some(collection) => keyspace.put_collection(key, collection, expires),
        None => keyspace.put_meta(key, &value, &meta, expires),
    }
}
