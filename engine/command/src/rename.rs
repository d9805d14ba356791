//! RENAME, RENAMENX, COPY and MOVE. Source and destination are always in the same slot.

use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::locator::Locator;
use piccolo_store::keyspace::{Key, Keyspace};

use super::bad_argument::BadArgument;
use super::streams::SkippedReads;
use super::{databases, events, key_at};

pub(super) fn rename(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = source_and_destination(args, keyspace);
    if keyspace.get(from).is_none() {
        return BadArgument::NoSuchKey.write(reply);
    }
    if from.bytes != to.bytes {
        keyspace.rename(from, keyspace.database(), to);
        SkippedReads::of(keyspace, from).store_at(keyspace, to);
    }
    reply.ok();
}

pub(super) fn renamenx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = source_and_destination(args, keyspace);
    if keyspace.get(from).is_none() {
        return BadArgument::NoSuchKey.write(reply);
    }
    let free = keyspace.get(to).is_none();
    if free {
        keyspace.rename(from, keyspace.database(), to);
        SkippedReads::of(keyspace, from).store_at(keyspace, to);
    }
    reply.integer(i64::from(free));
}

pub(super) fn copy(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = source_and_destination(args, keyspace);
    match parse_copy_options(keyspace.locator(), args, keyspace.database()) {
        Ok((database, replace)) => {
            move_or_copy_if_allowed(
                from,
                (database, to),
                MoveOrCopy::Copy { replace },
                keyspace,
                reply,
            );
        }
        Err(text) => reply.error(text),
    }
}

/// MOVE: moves a key to another database in the same slot.
pub(super) fn move_key(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let database =
        match databases::parse_in_same_slot(keyspace.locator(), keyspace.database(), args.get(2)) {
            Ok(database) => database,
            Err(text) => return reply.error(text),
        };
    move_or_copy_if_allowed(key, (database, key), MoveOrCopy::Move, keyspace, reply);
}

/// Whether the source key is removed or kept. `replace` is the `REPLACE` option of `COPY`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MoveOrCopy {
    Move,
    Copy { replace: bool },
}

/// Moves or copies the entry if the source exists and the destination is free or may be replaced.
/// Replies 1 if it did, else 0.
fn move_or_copy_if_allowed(
    from: Key<'_>,
    (database, to): (Database, Key<'_>),
    transfer: MoveOrCopy,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let current = keyspace.database();
    if (current, from.bytes) == (database, to.bytes) {
        return BadArgument::SameKey.write(reply);
    }
    let exists = keyspace.get(from).is_some();
    if transfer != MoveOrCopy::Move && !exists {
        events::notify(keyspace, b'm', "keymiss", from);
    }
    keyspace.select(database);
    let can_transfer =
        exists && (transfer == MoveOrCopy::Copy { replace: true } || keyspace.get(to).is_none());
    keyspace.select(current);
    match transfer {
        MoveOrCopy::Move if can_transfer => {
            keyspace.rename(from, database, to);
            keyspace.notify(b'n', "new", database, to.bytes);
            keyspace.notify(b'g', "move_from", current, from.bytes);
            keyspace.notify(b'g', "move_to", database, to.bytes);
        }
        MoveOrCopy::Copy { .. } if can_transfer => {
            keyspace.copy(from, database, to);
            // Redis deletes an existing destination first, so the destination is always new.
            keyspace.notify(b'n', "new", database, to.bytes);
            keyspace.notify(b'g', "copy_to", database, to.bytes);
        }
        MoveOrCopy::Move | MoveOrCopy::Copy { .. } => {}
    }
    if can_transfer {
        let skipped = SkippedReads::of(keyspace, from);
        keyspace.select(database);
        skipped.store_at(keyspace, to);
        keyspace.select(current);
    }
    reply.integer(can_transfer.into());
}

fn source_and_destination<'a>(args: &Args<'a>, keyspace: &Keyspace<'_>) -> (Key<'a>, Key<'a>) {
    (key_at(args, keyspace, 1), key_at(args, keyspace, 2))
}

/// Parses `[DB number] [REPLACE]`: the destination database, and whether to overwrite.
pub(super) fn parse_copy_options(
    locator: &Locator,
    args: &Args<'_>,
    current: Database,
) -> Result<(Database, bool), &'static str> {
    let (mut database, mut replace, mut index) = (current, false, 3);
    while index < args.len() {
        let word = args.get(index);
        if word.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if word.eq_ignore_ascii_case(b"db") && index + 1 < args.len() {
            index += 1;
            database = databases::parse_in_same_slot(locator, current, args.get(index))?;
        } else {
            return Err("ERR syntax error");
        }
        index += 1;
    }
    Ok((database, replace))
}
