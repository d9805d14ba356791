//! Copies the state of consumer groups that masters do not replicate: the delivery counts of
//! entries that were read again, consumers that got nothing, and in Redis 7.0 `entries-read`. Also
//! copies the streams that have idempotent ids, which the target cannot learn from a replayed XADD,
//! and those that still differ: Redis 8.8 replicates `MINID ~` with `DELREF` or `ACKED` with too
//! low a threshold, and no command sets the delivery count of a deleted entry.

use piccolo_rdb::stream::{Group, Pending};
use piccolo_resp::value;

use crate::import::error::FollowError;
use crate::import::keys::{KeySink as _, StreamSink as _};
use crate::import::sides::Sides;
use crate::import::source::stream;
use crate::import::source::stream_replies::{format_id, overview};
use crate::import::target_cluster::Target;
use crate::transfer::digest::hash;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::bulk::{self, PIPELINE_COMMANDS_MAX};
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::{Read, property};
use crate::transfer::remote::socket::{Request, encode_command};

/// The memory usage up to which one `XINFO` reads all pending entries of a stream.
const SMALL_STREAM_BYTES_MAX: i64 = 32 << 10;

/// Updates the streams that differ. The source's writers must have stopped.
pub(super) fn reconcile(sides: &Sides) -> Result<(), FollowError> {
    let (mut target, mut writer) = (sides.connect_target(), sides.open_target()?);
    for (mut source, info) in sides.open_source()?.nodes {
        for (database, _) in info.key_counts_by_database() {
            let Some(target_database) = sides.databases().target_of(database) else { continue };
            source.select(database);
            target.select(target_database);
            writer.select_source_database(database)?;
            bulk::scan(&mut source, Some("stream"), |source, keys| {
                if info.major_version() >= Some(8) {
                    copy_idempotent_streams(source, &mut writer, keys)?;
                }
                let keys = differing(source, &mut target, keys)?;
                copy_groups(source, &mut target, &keys)?;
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
    let found = bulk::query(source, &[b"XINFO", b"STREAM"], keys, has_ids)?;
    let keys: Vec<_> =
        keys.iter().zip(found).filter_map(|(key, has)| has.then_some(*key)).collect();
    copy_streams(source, target, &keys)
}

fn copy_streams(
    source: &mut RetryingConnection,
    target: &mut Target,
    keys: &[&[u8]],
) -> Result<(), ImportError> {
    let expiries = bulk::query(source, &[b"PEXPIRETIME"], keys, value::integer)?;
    for (key, expiry) in keys.iter().zip(expiries) {
        let mut stream = target.stream(key, (expiry >= 0).then_some(expiry))?;
        if let Some(reason) = stream::read(source, key, b"", &mut |part| stream.add(part))? {
            stream.skip(reason);
        }
        stream.finish()?;
    }
    target.flush()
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
    let mut sums = bulk::query(server, &[b"XINFO", b"STREAM"], keys, |reply| {
        let first_id = property(reply, "first-entry").and_then(|it| value::array_items(it)?.next());
        Some(hash((property(reply, "length"), first_id)))
    })?;
    let first = |_, _| vec![Read::Groups];
    bulk::read(server, keys, first, |_, items| {
        for (at, item) in items {
            sums[*at] = sums[*at].wrapping_add(hash(item));
        }
        Ok(())
    })?;
    Ok(sums)
}

fn copy_groups(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
    keys: &[&[u8]],
) -> Result<(), ImportError> {
    let (groups, mut writes) = (read_groups(source, keys)?, Vec::new());
    for (key, Group { name, last_delivered, entries_read, consumers, .. }) in &groups {
        let (id, count) = (format_id(*last_delivered), entries_read.to_string().into_bytes());
        writes.push(encode_command(&[b"XGROUP", b"SETID", key, name, &id, b"ENTRIESREAD", &count]));
        for consumer in consumers {
            writes.push(encode_command(&[b"XGROUP", b"CREATECONSUMER", key, name, &consumer.name]));
        }
    }
    bulk::write(target, &writes)?;
    let claims = groups.iter().flat_map(|(key, group)| {
        group.consumers.iter().flat_map(move |consumer| {
            consumer.pending.iter().map(move |it| claim([key, &group.name, &consumer.name], it))
        })
    });
    write_claims(target, claims)
}

/// Uses `XINFO STREAM FULL`, since it has absolute delivery times.
fn read_groups<'k>(
    source: &mut RetryingConnection,
    keys: &[&'k [u8]],
) -> Result<Vec<(&'k [u8], Group)>, ImportError> {
    let are_small = bulk::query(source, &[b"MEMORY", b"USAGE"], keys, |reply| {
        Some(value::integer(reply).is_some_and(|it| it <= SMALL_STREAM_BYTES_MAX))
    })?;
    let requests = keys.iter().zip(&are_small).map(|(key, is_small)| {
        let count = if *is_small { b"0" } else { b"1" };
        encode_command(&[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", count])
    });
    let (replies, mut groups) = (source.call_all(&requests.collect::<Vec<_>>())?, Vec::new());
    for ((&key, is_small), reply) in keys.iter().zip(are_small).zip(replies) {
        for mut group in overview(&reply).into_iter().flat_map(|it| it.state.groups) {
            if !is_small {
                stream::read_pending(source, key, &mut group)?;
            }
            groups.push((key, group));
        }
    }
    Ok(groups)
}

/// The command that looks for a pending entry in the stream, and the one that claims it.
fn claim([key, group, consumer]: [&[u8]; 3], entry: &Pending) -> (Request, Request) {
    let id = format_id(entry.id);
    let [time, count] = [entry.delivered_at_ms, entry.delivery_count].map(|it| it.to_string());
    let options = [b"TIME", time.as_bytes(), b"RETRYCOUNT", count.as_bytes(), b"JUSTID"];
    let words = [&[b"XCLAIM", key, group, consumer, b"0", &id][..], &options].concat();
    (encode_command(&[b"XRANGE", key, &id, &id]), encode_command(&words))
}

/// Skips deleted entries, which a claim would remove from the pending list.
fn write_claims(
    target: &mut RetryingConnection,
    mut all: impl Iterator<Item = (Request, Request)>,
) -> Result<(), ImportError> {
    loop {
        let (lookups, claims): (Vec<_>, Vec<_>) = all.by_ref().take(PIPELINE_COMMANDS_MAX).unzip();
        if lookups.is_empty() {
            return Ok(());
        }
        let mut exists = vec![false; lookups.len()];
        target.pipeline(&lookups, |at, reply| exists[at] = reply != b"*0\r\n")?;
        let claims = claims.into_iter().zip(exists).filter_map(|(it, exists)| exists.then_some(it));
        bulk::write(target, &claims.collect::<Vec<_>>())?;
    }
}
