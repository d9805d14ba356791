//! The internal `GATHER.*` commands: each slot's part in a cross-slot command such as SUNIONSTORE.
//!
//! The client's shard fetches the sources with `GATHER.GET` and sends them, with the command, to
//! one slot, whose own sources are not transferred. If the destination is in that slot, the shard
//! sends `GATHER.STORE`. Otherwise it sends `GATHER.READ`, and then `GATHER.PUT` if there is a
//! result to store at a destination.

use piccolo_resp::Args;
use piccolo_store::collection::{Collection, Kind};
use piccolo_store::keyspace::{Key, Keyspace};

use super::operands::{Operands, SET_KINDS, is_one_of, store_result};
use super::packed::{PackedCollection, TransferSize, pack};
use crate::arguments::parse_non_negative;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::find;
use crate::key_spec::KeySpec;
use crate::spec::{Command, Flags};

/// How a command is executed when its keys are in several slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrossSlotStrategy {
    /// The sources are gathered in one slot.
    Gathered,
    /// The keys are tried one by one, until one yields elements (LMPOP, ZMPOP).
    KeyByKey,
}

impl CrossSlotStrategy {
    /// `None` if the command supports neither strategy.
    pub fn of(command: &Command) -> Option<Self> {
        let key_by_key = command.flags.contains(Flags::KEY_BY_KEY).then_some(Self::KeyByKey);
        key_by_key.or(command.row().combiner.map(|_| Self::Gathered))
    }
}

/// The argument index of the destination key of a gathered command, if it has one.
pub fn destination(command: &Command, args: &Args<'_>) -> Option<usize> {
    let is_second = command.keys == KeySpec::ONE_AND_STORE;
    command.keys(args).nth(is_second.into()).filter(|_| command.is_write())
}

/// A result for `GATHER.PUT`, which reports the event of `command`. `None` if it is too large.
pub fn pack_result(
    command: Option<&Command>,
    result: Collection<'_>,
    mut size_max: TransferSize,
) -> Option<Vec<u8>> {
    let mut packed = pack(result, &mut size_max)?;
    packed.splice(..0, command.map_or("", |it| it.name).bytes());
    Some(packed)
}

/// The command's name and the packed collection in a [packed result](pack_result).
pub fn split_result(result: &[u8]) -> (&[u8], &[u8]) {
    result.split_at(result.iter().take_while(|byte| byte.is_ascii_lowercase()).count())
}

/// The class and the name of the keyspace event with which `command` stores its result.
pub fn result_event(command: &Command) -> (u8, &'static str) {
    crate::events::store_event(command)
}

/// `GATHER.GET elements bytes key [key ...]`: replies with the total number of elements, then each
/// key and its packed collection. If the collections exceed the given limits, replies only with
/// their [weight](TransferSize::normalized_size). That counts as no lookup, since the keys are read
/// again. With a limit of 0 elements it does so even for absent keys. Adjacent repetitions of a key
/// count as lookups, but are sent once.
pub(crate) fn get(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let mut budget = TransferSize {
        elements: parse_count_argument(args, 1)?,
        bytes: parse_count_argument(args, 2)?,
    };
    let mut keys: Vec<_> = args.iter().skip(3).map(|key| keyspace.key(key)).collect();
    keys.dedup_by_key(|key| key.bytes);
    for key in &keys {
        keyspace.inspect(*key);
    }
    let sources: Vec<_> = keys.iter().map(|key| collection_to_transfer(*key, keyspace)).collect();
    let elements = sources.iter().map(|source| source.len()).sum();
    let is_wanted = budget.elements > 0;
    let packed_sources = sources.iter().map(|source| pack(*source, &mut budget));
    let Some(packed_sources) = packed_sources.collect::<Option<Vec<_>>>().filter(|_| is_wanted)
    else {
        let bytes = sources.iter().map(|source| source.bytes()).sum();
        reply.integer(TransferSize { elements, bytes }.normalized_size() as i64);
        return Ok(());
    };
    reply.array(1 + 2 * packed_sources.len());
    reply.integer(elements as i64);
    for (key, packed) in keys.into_iter().zip(packed_sources) {
        reply.bulk(key.bytes);
        reply.bulk(&packed);
    }
    for key in args.iter().skip(3) {
        keyspace.get(keyspace.key(key));
    }
    Ok(())
}

/// The collection to transfer for `key`. An empty list stands for any wrong type: the command
/// itself returns WRONGTYPE, after the argument checks that Redis does first.
fn collection_to_transfer<'k>(key: Key<'_>, keyspace: &'k Keyspace<'_>) -> Collection<'k> {
    match keyspace.peek(key) {
        Ok(None) => Collection::empty(Kind::Set),
        Ok(Some(set)) if is_one_of(set, SET_KINDS) => set,
        _ => Collection::empty(Kind::List),
    }
}

/// `GATHER.PUT key packed`: stores the collection and replies with its number of elements. The name
/// of a command may precede the packed bytes, which never start with a letter.
pub(crate) fn put(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let (name, packed) = split_result(args.get(2));
    let command = match name {
        [] => None,
        name => Some(find(name).ok_or(BadArgument::Malformed)?),
    };
    let result = PackedCollection::parse(packed)?.to_collection(keyspace);
    store_result(keyspace, args.get(1), result, command, reply)
}

/// `GATHER.STORE | GATHER.READ count [key packed ...] command ...`: runs the command with these
/// sources. If `stores`, its result is stored in this slot. Otherwise no key is written, and a
/// result for a destination is returned packed, up to `TransferSize::MAX`.
pub(crate) fn run_with_gathered_sources(
    call: &mut Call<'_, '_, '_>,
    stores: bool,
) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let name = 2 + 2 * parse_count_argument(args, 1)?.min(args.len());
    if name >= args.len() {
        return Err(BadArgument::Malformed);
    }
    let opened = |index| Ok((args.get(index), PackedCollection::parse(args.get(index + 1))?));
    let fetched_sources = (2..name).step_by(2).map(opened).collect::<Result<_, BadArgument>>()?;
    let result_size_limit = (!stores).then_some(TransferSize::MAX);
    // The sources in this slot count as lookups, like those that were fetched.
    keyspace.set_reading(true);
    super::run(
        Operands { args: args.starting_at(name), keyspace, fetched_sources, result_size_limit },
        reply,
    )
}

fn parse_count_argument(args: &Args<'_>, index: usize) -> Result<usize, BadArgument> {
    parse_non_negative(args.get(index)).ok_or(BadArgument::Malformed)
}

#[cfg(test)]
mod tests {
    use piccolo_resp::Reply;
    use piccolo_store::collection::testing::steps_of;

    use super::*;
    use crate::tests::fixture::{slot, with_args};

    #[test]
    fn gather_get_returns_a_collection_only_within_both_limits() {
        let (mut slot, packed) = (slot(), "\x03\x02a\x02b");
        assert_eq!(slot.run(&format!("GATHER.PUT k {packed}")), ":2");
        assert!(slot.run("GATHER.GET 2 2 k").ends_with(packed));
        for line in ["GATHER.GET 1 2 k", "GATHER.GET 2 1 k", "GATHER.GET 3 99 k none k"] {
            assert!(slot.run(line).starts_with(':'), "{line}");
        }
    }

    #[test]
    fn malformed_gather_requests_are_refused() {
        let counts = ["x sinter a", "1 sinter a", "9223372036854775807 sinter a"];
        let commands = ["0 get a", "0 zrangestore a", "0 lmpop 1 a left"];
        let packed_sources = ["1 a x sinter a", "1 a \x03\x08a sinter a"];
        for line in [&counts[..], &commands, &packed_sources].concat() {
            let reply = slot().run(&format!("GATHER.STORE {line}"));
            assert_eq!(reply, "-ERR malformed request", "{line}");
        }
    }

    #[test]
    fn a_result_too_large_to_transfer_is_refused_before_it_is_built() {
        let mut slot = slot();
        for number in 0..600 {
            slot.assert_replies(&[
                (&format!("SADD a {number}"), ":1"),
                (&format!("ZADD z 1 {}", 100 + number), ":1"),
            ]);
        }
        let result_size_limit = Some(TransferSize { elements: 400, ..TransferSize::MAX });
        let mut run_with_budget = |line: &str| {
            with_args(format!("{line}\n").as_bytes(), |args| {
                slot.keyspace(|keyspace| {
                    let operands = Operands { result_size_limit, ..Operands::new(*args, keyspace) };
                    let mut out = Vec::new();
                    steps_of(|| crate::combine::run(operands, &mut Reply::new(&mut out, false)))
                })
            })
        };
        for (line, steps_max) in [
            ("zunionstore d 2 a z", 0),
            ("sunionstore d a none", 0),
            ("sdiffstore d a none", 0),
            ("zrangestore d z 0 -1", 0),
            ("sort a store d", 0),
            ("sort a limit 0 300 get # get # store d", 0),
            ("sinterstore d a a", 401),
        ] {
            let (outcome, steps) = run_with_budget(line);
            assert_eq!(outcome, Err(BadArgument::TransferTooLarge), "{line}");
            assert!(steps <= steps_max, "{line}: {steps} steps");
        }
        for line in ["zdiffstore d 2 a z", "zrangestore d z 0 399", "sort a limit 9 400 store d"] {
            assert_eq!(run_with_budget(line).0, Ok(()), "{line}");
        }
    }
}
