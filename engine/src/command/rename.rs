//! Commands that carry an entry from one key to another of its slot.

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;

use super::bad_argument::BadArgument;
use super::databases;
use super::key_at;
use crate::keyspace::{Key, Keyspace};
use crate::resp::{Args, Reply};

pub(super) fn rename(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = both(args, keyspace);
    match held(from, keyspace) {
        Some(_) if from.bytes == to.bytes => reply.ok(),
        Some(held) => {
            keyspace.remove(from);
            held.put(to, keyspace);
            reply.ok();
        }
        None => BadArgument::NoSuchKey.write(reply),
    }
}

pub(super) fn renamenx(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = both(args, keyspace);
    let Some(held) = held(from, keyspace) else {
        return BadArgument::NoSuchKey.write(reply);
    };
    let free = keyspace.get(to).is_none();
    if free {
        keyspace.remove(from);
        held.put(to, keyspace);
    }
    reply.integer(i64::from(free));
}

pub(super) fn copy(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let (from, to) = both(args, keyspace);
    match copy_options(args, keyspace.database()) {
        Ok((database, replace)) => {
            copy_to(from, (database, to), replace, keyspace, reply);
        }
        Err(text) => reply.error(text),
    }
}

pub(super) fn move_key(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let database = match databases::beside(keyspace.database(), args.get(2)) {
        Ok(database) => database,
        Err(text) => return reply.error(text),
    };
    if copy_to(key, (database, key), false, keyspace, reply) {
        keyspace.remove(key);
    }
}

/// Replies, and returns, whether an entry was copied.
fn copy_to(
    from: Key<'_>,
    (database, to): (Database, Key<'_>),
    replace: bool,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> bool {
    let own = keyspace.database();
    if (own, from.bytes) == (database, to.bytes) {
        BadArgument::SameKey.write(reply);
        return false;
    }
    let held = held(from, keyspace);
    keyspace.select(database);
    let copied = held.filter(|_| replace || keyspace.get(to).is_none());
    if let Some(entry) = &copied {
        entry.put(to, keyspace);
    }
    keyspace.select(own);
    reply.integer(copied.is_some().into());
    copied.is_some()
}

fn both<'a>(args: &Args<'a>, keyspace: &Keyspace<'_>) -> (Key<'a>, Key<'a>) {
    (key_at(args, keyspace, 1), key_at(args, keyspace, 2))
}

/// What a key holds. Copied: writing the one key may move the other's entry.
struct CopiedEntry {
    value: Vec<u8>,
    meta: Vec<u8>,
    expires: Option<UnixMillis>,
}

impl CopiedEntry {
    fn put(&self, to: Key<'_>, keyspace: &mut Keyspace<'_>) {
        keyspace.put_meta(to, &self.value, &self.meta, self.expires);
    }
}

fn held(key: Key<'_>, keyspace: &mut Keyspace<'_>) -> Option<CopiedEntry> {
    keyspace.get(key).map(|entry| CopiedEntry {
        value: entry.value.to_vec(),
        meta: entry.meta.to_vec(),
        expires: entry.expires,
    })
}

/// Reads `[DB number] [REPLACE]`: where the other key is, and whether it may be written over.
fn copy_options(args: &Args<'_>, own: Database) -> Result<(Database, bool), &'static str> {
    let (mut database, mut replace, mut index) = (own, false, 3);
    while index < args.len() {
        let word = args.get(index);
        if word.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if word.eq_ignore_ascii_case(b"db") && index + 1 < args.len() {
            index += 1;
            database = databases::beside(own, args.get(index))?;
        } else {
            return Err("ERR syntax error");
        }
        index += 1;
    }
    Ok((database, replace))
}
