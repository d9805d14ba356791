//! HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP, which pick elements uniformly at random.

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::{Collection, Editor, Element, Kind};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::reply_format::{ReplyFormat, write_popped};
use crate::arguments::{has_trailing_option, parse_negatable, parse_optional_count};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};

/// Maximum number of elements for a negative count, which allows repeats. The collection's size
/// does not bound such a reply, and building it blocks the shard.
const REPEATS_MAX: usize = 1_000_000;

/// HRANDFIELD, SRANDMEMBER and ZRANDMEMBER: `key [count [WITHVALUES | WITHSCORES]]`. A negative
/// count allows repeats.
pub(super) fn random_elements(call: &mut Call<'_, '_, '_>, kind: Kind) -> HandlerResult {
    let wanted =
        (call.args.len() > 2).then(|| parse_count_and_format(call.args, kind)).transpose()?;
    let mut sampler = Sampler::of(call);
    let collection = call.keyspace.collection(call.key, kind)?;
    let Some((count, format)) = wanted else {
        call.reply.bulk_or_null(sampler.pick_one(collection).map(|element| element.name));
        return Ok(());
    };
    let (repeats, count) = (count < 0 && !collection.is_empty(), count.unsigned_abs() as usize);
    let picked = match repeats {
        true if count > REPEATS_MAX => return Err(BadArgument::TooManyRepeats(REPEATS_MAX)),
        true => (0..count).filter_map(|_| sampler.pick_one(collection)).collect(),
        false if count >= collection.len() => return format.write(collection.iter(), call.reply),
        false => sampler.pick_distinct(collection, count),
    };
    format.write(picked.iter().copied(), call.reply)
}

/// Parses `count [WITHVALUES | WITHSCORES]` into the signed count and the reply's format.
fn parse_count_and_format(args: &Args<'_>, kind: Kind) -> Result<(i64, ReplyFormat), BadArgument> {
    let count = parse_negatable(args.get(2));
    let (option, format) = match kind {
        Kind::Hash => ("withvalues", ReplyFormat::FIELDS),
        Kind::SortedSet => ("withscores", ReplyFormat::SCORED),
        _ if args.len() > 3 => return Err(BadArgument::Syntax),
        _ => return Ok((count?, ReplyFormat::NAMES)),
    };
    match (count?, has_trailing_option(args, 3, option)?) {
        (count, false) => Ok((count, ReplyFormat::NAMES)),
        (count, true) if count.abs() > i64::MAX / 2 => Err(BadArgument::OutOfRange),
        (count, true) => Ok((count, format)),
    }
}

/// `key [count]`
pub(super) fn spop(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (count, mut sampler) = (parse_optional_count(call.args)?, Sampler::of(call));
    call.keyspace.alter(call.key, Kind::Set, |set| match count {
        Some(count) => pop_several(set, count, &mut sampler, call.reply),
        None => pop_one(set, &mut sampler, call.reply),
    })?
}

/// Pops a random member into the reply, or writes null if the set is empty.
fn pop_one(set: &mut Editor<'_>, sampler: &mut Sampler, reply: &mut Reply<'_>) -> HandlerResult {
    let Some(member) = sampler.pick_one(set.read()).map(|member| member.name.to_vec()) else {
        reply.null();
        return Ok(());
    };
    write_popped(&member, reply)?;
    set.remove(&member);
    Ok(())
}

/// Pops up to `count` random members into the reply. If the reply would be too long, pops nothing.
fn pop_several(
    set: &mut Editor<'_>,
    count: usize,
    sampler: &mut Sampler,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let picked = sampler.pick_distinct(set.read(), count);
    ReplyFormat::SET.with_pop_limit().write(picked.iter().copied(), reply)?;
    let members: Vec<_> = picked.iter().map(|member| member.name.to_vec()).collect();
    for member in members {
        set.remove(&member);
    }
    Ok(())
}

/// The random number generator that picks the elements for one command.
struct Sampler(Xoshiro256PlusPlus);

impl Sampler {
    /// A generator for this call, seeded by the keyspace and the hash of the key.
    fn of(call: &mut Call<'_, '_, '_>) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(call.keyspace.seed(call.key.hash)))
    }

    fn pick_one<'c>(&mut self, from: Collection<'c>) -> Option<Element<'c>> {
        from.at(self.0.random_range(0..from.len().max(1)))
    }

    /// Picks `count` different elements at random; all of them, in order, if there are no more.
    fn pick_distinct<'c>(&mut self, from: Collection<'c>, count: usize) -> Vec<Element<'c>> {
        if count >= from.len() {
            return from.iter().collect();
        }
        let indices = rand::seq::index::sample(&mut self.0, from.len(), count);
        indices.into_iter().filter_map(|index| from.at(index)).collect()
    }
}
