//! Copies the state of consumer groups that masters do not replicate: the delivery counts of
//! entries that were read again, consumers that got nothing, and in Redis 7.0 `entries-read`. Also
//! copies the streams that have idempotent ids, which the target cannot learn from a replayed XADD,
//! and those that still differ: Redis 8.8 replicates `MINID ~` with `DELREF` or `ACKED` with too
//! low a threshold, and no command sets the delivery count of a deleted entry.

use piccolo_resp::value;

use crate::import::connection::RetryingConnection;
use crate::import::content::{Item, Read, property};
use crate::import::digest::hash;
use crate::import::error::{FollowError, ImportError};
use crate::import::keys::{self, PIPELINE_COMMANDS_MAX};
use crate::import::progress::print_line;
use crate::import::sides::Sides;
use crate::import::socket::{Request, encode_command};
use crate::import::stream::StreamWriter;
use crate::import::stream_source;
use crate::import::target::Target;

/// Updates the streams that differ. The source's writers must have stopped.
pub(super) fn reconcile(sides: &Sides) -> Result<(), FollowError> {
    let (mut target, mut writer) = (sides.connect_target(), sides.open_target()?);
    for (mut source, info) in sides.open_source()?.nodes {
        for (database, _) in info.key_counts_by_database() {
            let Some(target_database) = sides.databases().target_of(database) else { continue };
            source.select(database);
            target.select(target_database);
            writer.select_source_database(database)?;
            keys::scan(&mut source, Some("stream"), |source, keys| {
                if info.major_version() >= Some(8) {
                    copy_idempotent_streams(source, &mut writer, keys)?;
                }
                let keys = differing(source, &mut target, keys)?;
                keys::read(source, &keys, first_reads, |_, items| {
                    let mut chunks = items.chunks(PIPELINE_COMMANDS_MAX);
                    chunks.try_for_each(|items| copy(&mut target, &keys, items))
                })?;
                let keys = differing(source, &mut target, &keys)?;
                copy_streams(source, &mut writer, &keys)
            })?;
        }
    }
    if writer.summary.missed(true) > 0 {
        print_line(writer.summary.to_string().trim_end());
        return Err(FollowError::Unsupported("a stream that could not be copied again".into()));
    }
    Ok(())
}

fn copy_idempotent_streams(
    source: &mut RetryingConnection,
    target: &mut Target,
    keys: &[&[u8]],
) -> Result<(), ImportError> {
    let has_ids =
        |reply: &[u8]| Some(property(reply, "iids-tracked").and_then(value::integer) > Some(0));
    let found = keys::query(source, &[b"XINFO", b"STREAM"], keys, has_ids)?;
    let keys: Vec<_> =
        keys.iter().zip(found).filter_map(|(key, has)| has.then_some(*key)).collect();
    copy_streams(source, target, &keys)
}

fn copy_streams(
    source: &mut RetryingConnection,
    target: &mut Target,
    keys: &[&[u8]],
) -> Result<(), ImportError> {
    let expiries = keys::query(source, &[b"PEXPIRETIME"], keys, value::integer)?;
    for (key, expiry) in keys.iter().zip(expiries) {
        let mut stream = StreamWriter::new(target, key, (expiry >= 0).then_some(expiry))?;
        if let Some(reason) = stream_source::read(source, key, b"", &mut |part| stream.add(part))? {
            stream.skip(reason);
        }
        stream.finish()?;
    }
    target.flush()
}

fn first_reads(_: usize, _: usize) -> Vec<Read> {
    vec![Read::Groups]
}

fn differing<'k>(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
    keys: &[&'k [u8]],
) -> Result<Vec<&'k [u8]>, ImportError> {
    let pairs = checksums(source, keys)?.into_iter().zip(checksums(target, keys)?);
    Ok(keys.iter().zip(pairs).filter(|(_, (one, other))| one != other).map(|it| *it.0).collect())
}

/// Covers each stream's groups, length and first id. Reading all entries would prolong the pause.
fn checksums(server: &mut RetryingConnection, keys: &[&[u8]]) -> Result<Vec<u64>, ImportError> {
    let mut sums = keys::query(server, &[b"XINFO", b"STREAM"], keys, |reply| {
        let first_id = property(reply, "first-entry").and_then(|it| value::array_items(it)?.next());
        Some(hash((property(reply, "length"), first_id)))
    })?;
    keys::read(server, keys, first_reads, |_, items| {
        for (at, item) in items {
            sums[*at] = sums[*at].wrapping_add(hash(item));
        }
        Ok(())
    })?;
    Ok(sums)
}

fn copy(
    target: &mut RetryingConnection,
    keys: &[&[u8]],
    items: &[(usize, Item<'_>)],
) -> Result<(), ImportError> {
    let (mut writes, mut claims, mut lookups) = (Vec::new(), Vec::new(), Vec::new());
    for (at, item) in items {
        if let Item::Pending { id, .. } = item {
            lookups.push(encode_command(&[b"XRANGE", keys[*at], id, id]));
            claims.push(command_for(keys[*at], item));
        } else {
            writes.extend(command_for(keys[*at], item));
        }
    }
    // Claiming a deleted entry would remove it from the pending list.
    target.pipeline(&lookups, |at, reply| {
        writes.extend(claims[at].take().filter(|_| reply != b"*0\r\n"));
    })?;
    keys::write(target, &writes)
}

fn command_for(key: &[u8], item: &Item<'_>) -> Option<Request> {
    let text = |number: i64| number.to_string().into_bytes();
    Some(match item {
        Item::Group { name, last_id, entries_read } => {
            let count = text(entries_read.unwrap_or(-1));
            encode_command(&[b"XGROUP", b"SETID", key, name, last_id, b"ENTRIESREAD", &count])
        }
        Item::Consumer { group, name } => {
            encode_command(&[b"XGROUP", b"CREATECONSUMER", key, group, name])
        }
        // An entry that XNACK has released has no consumer, and an idle time of -1.
        Item::Pending { group, id, consumer, deliveries, idle } if idle.0 >= 0 => {
            let (idle, count) = (text(idle.0), text(*deliveries));
            let options = [&b"IDLE"[..], &idle, b"RETRYCOUNT", &count, b"JUSTID"];
            encode_command(&[&[b"XCLAIM", key, group, consumer, b"0", id][..], &options].concat())
        }
        _ => return None,
    })
}
