//! The internal commands that implement WATCH and SELECT within a transaction. As in Redis, they
//! count no hit or miss.

use piccolo_resp::{Args, Reply, number};
use piccolo_store::keyspace::Keyspace;

use super::bad_argument::BadArgument;
use super::{databases, key_at};

/// `EXPECT key token`: 1 if the key is unmodified since `VERSION` returned this token; else 0.
pub(super) fn expect(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let Some(token) = number::parse_u64(args.get(2)) else {
        return BadArgument::NotAnInteger.write(reply);
    };
    keyspace.set_reading(false);
    reply.integer(keyspace.is_unmodified(key_at(args, keyspace, 1), token).into());
}

/// `VERSION key`: [watches](Keyspace::watch) the key, and returns its token as a signed number.
pub(super) fn version(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    keyspace.set_reading(false);
    reply.integer(keyspace.watch(key_at(args, keyspace, 1)).cast_signed());
}

/// `IN database`: selects the database within a transaction. Replies 1, like an EXPECT that holds.
pub(super) fn select(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let selected = databases::parse(args.get(1)).map(|database| keyspace.select(database));
    reply.integer(selected.is_ok().into());
}
